// This file stores the programs of a group, and deletes those that no machine can get any more (M20).

package members

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/format/archive"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
)

// sweepInterval is how often a keeper looks for the programs of groups that are gone.
const sweepInterval = 10 * time.Minute

// beginProgram reads the store. What cannot be read counts as lost, so machines that have it report an unknown program.
func (de *deploys) beginProgram(memosAreStored bool) {
	de.programText = nil
	de.ownIsStored = false
	de.sweptAt = clock.Instant(de.controller.ActiveTime())
	if de.Own == nil {
		return
	}
	memo, definitions, err := programs.Read(de.controller, de.ID)
	de.Program = memo
	de.Programs = map[string]*group.Packed{de.Own.Digest: de.Own}
	archives := map[string]*archive.Archive{"": nil, de.Own.Files: de.Own.Archive}
	for _, digest := range slices.Sorted(maps.Keys(definitions)) {
		d := definitions[digest]
		if _, has := archives[d.Files]; !has {
			files, fault := de.loadArchive(d.Files)
			if fault != nil {
				err = errors.Join(err, fault)
				continue
			}
			archives[d.Files] = files
		}
		de.Programs[digest] = group.PackedOf(*d, archives[d.Files])
	}
	if err != nil {
		de.log().Warn("what the store has about a program cannot be read", "group", de.ID, "error", err, "run", de.runID)
	}
	if memosAreStored { // otherwise an earlier Serve has set the memo, and that write may still be open
		de.StoredProgram = memo.Clone()
	}
}

func (de *deploys) loadArchive(digest string) (*archive.Archive, error) {
	if de.archives != nil {
		return de.archives(digest)
	}
	return archive.Load(de.controller, de.ID, digest)
}

// storeProgram returns once the memo is stored. It stores nothing until a look has made the program of this keeper the wanted one.
//
// A crash must never leave a memo whose program is missing, so the files come
// first, then the definition, then the memo, and the deletions last.
func (de *deploys) storeProgram(ctx context.Context, c *provisioning.Controller) error {
	de.keeper.mu.Lock()
	memo := de.Program.Clone()
	requests := de.requests
	de.keeper.mu.Unlock()
	if de.Own == nil || memo.Wanted != de.Own.Digest {
		return nil
	}
	text, err := json.Marshal(memo)
	isNews := !bytes.Equal(text, de.programText)
	if err == nil && isNews {
		de.programText = nil
		err = de.storeOwn(ctx, c)
		if err == nil {
			err = setChanged(ctx, c, provisioning.Record{Key: programs.MemoKey(de.ID), Value: text})
		}
	}
	if err != nil {
		return fmt.Errorf("its program cannot be stored: %w", err)
	}
	de.keeper.mu.Lock()
	if isNews || de.storedRequests != requests {
		was := de.StoredProgram
		de.StoredProgram = memo
		de.storedRequests = requests
		de.announceDeploy(&was)
		de.keeper.noteChange()
		de.tellWaiters()
		de.rouseSoon()
	}
	de.keeper.mu.Unlock()
	if isNews {
		if err := de.deleteUnused(ctx, c, &memo); err != nil {
			return fmt.Errorf("its old programs cannot be deleted: %w", err)
		}
	}
	de.programText = text
	return nil
}

// setChanged writes nothing if the controller has the memo already, but still waits for an earlier write of it.
func setChanged(ctx context.Context, c *provisioning.Controller, r provisioning.Record) error {
	if had := c.Memos(r.Key); len(had) == 1 && bytes.Equal(had[0].Value, r.Value) {
		return c.SetMemos(ctx)
	}
	return c.SetMemos(ctx, r)
}

func (de *deploys) storeOwn(ctx context.Context, c *provisioning.Controller) error {
	if de.ownIsStored {
		return nil
	}
	text, err := json.Marshal(de.Own.Definition)
	if err == nil && de.archives == nil {
		err = archive.Store(ctx, c, de.ID, de.Own.Archive)
	}
	if err == nil {
		err = setChanged(ctx, c, provisioning.Record{Key: programs.DefinitionKey(de.ID, de.Own.Digest), Value: text})
	}
	de.ownIsStored = err == nil
	return err
}

// deleteUnused keeps the programs that the memo names. A machine with any other has it on its own disk.
func (de *deploys) deleteUnused(ctx context.Context, c *provisioning.Controller, memo *programs.Memo) error {
	used := append(slices.Collect(maps.Values(memo.Good)), memo.Wanted)
	var files []string
	de.keeper.mu.Lock()
	maps.DeleteFunc(de.Programs, func(digest string, _ *group.Packed) bool { return !slices.Contains(used, digest) })
	for _, p := range de.Programs {
		files = append(files, p.Files)
	}
	de.keeper.mu.Unlock()

	prefix := programs.DefinitionKey(de.ID, "")
	unused := slices.DeleteFunc(c.Memos(prefix), func(r provisioning.Record) bool { return slices.Contains(used, r.Key[len(prefix):]) })
	if len(unused) == 0 {
		return nil
	}
	if err := archive.Prune(ctx, c, de.ID, files...); err != nil {
		return err
	}
	return deleteMemos(ctx, c, unused)
}

func deleteMemos(ctx context.Context, c *provisioning.Controller, records []provisioning.Record) error {
	for i := range records {
		records[i].Value = nil
	}
	return c.SetMemos(ctx, records...)
}

func (de *deploys) isSweepDue(now clock.Instant) bool { return now.Since(de.sweptAt) >= sweepInterval }

// sweepPrograms deletes the programs of groups that the keeper and the shape lack, once their machines are gone.
func (de *deploys) sweepPrograms(ctx context.Context, c *provisioning.Controller, now clock.Instant) error {
	driver := c.Driver()
	if !de.isSweepDue(now) || driver.Paused() {
		return nil
	}
	de.sweptAt = now
	for _, record := range c.Memos(programs.Prefix) {
		name, _, _ := strings.Cut(strings.TrimPrefix(record.Key, programs.Prefix), "/")
		id := provisioning.NodeGroupID(name)
		de.keeper.mu.Lock()
		isKept := de.peers[id] != nil
		de.keeper.mu.Unlock()
		if isKept || driver.ShapeOf(id).Group(id) != nil || driver.StatusOf(id).Billed > 0 {
			continue
		}
		err := archive.Prune(ctx, c, id)
		if err == nil {
			err = deleteMemos(ctx, c, c.Memos(programs.Prefix+name+"/"))
		}
		if err != nil {
			return fmt.Errorf("the programs of the former group %q cannot be deleted: %w", id, err)
		}
	}
	return nil
}

// ProgramDigest implements the root package's supervisor.
func (de *deploys) ProgramDigest() string {
	de.keeper.mu.Lock()
	defer de.keeper.mu.Unlock()
	if de.Own == nil {
		return ""
	}
	return de.Own.Digest
}

// KeepStoredProgram implements the root package's supervisor. It takes the wanted program of the store for that of this keeper.
// A group whose program cannot be read keeps its own, and beginProgram reports that.
func (de *deploys) KeepStoredProgram(c *provisioning.Controller) {
	memo, definitions, _ := programs.Read(c, de.ID)
	wanted := definitions[memo.Wanted]
	if wanted == nil {
		return
	}
	var files *archive.Archive
	if wanted.Files != "" {
		var err error
		if files, err = archive.Load(c, de.ID, wanted.Files); err != nil {
			return
		}
	}
	de.keeper.mu.Lock()
	defer de.keeper.mu.Unlock()
	if de.Own != nil {
		de.Own = group.PackedOf(*wanted, files)
	}
}

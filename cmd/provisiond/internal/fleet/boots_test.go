package fleet

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

// rehearsal applies one file after the other to fake machines in virtual time. As in a restart, it goes only by the store.
type rehearsal struct {
	*provisioning.Controller
	t    *testing.T
	dir  string
	text string
	last *Candidate

	keepsUserData bool
	reads         []provisioning.NodeGroupID
}

const rehearsedFile = `version: 1
run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {here: {local: {}}}
groups: {app: {count: 3, shape: {image: a}, command: [serve], readyCommand: [probe]}}`

// rehearse begins with the rehearsedFile and some edits. A machine with the image "bad" never gets ready.
func rehearse(t *testing.T, edits []string, story func(*rehearsal)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		backend := fakebackend.New(fakebackend.Config{JoinAfter: time.Second})
		go backend.Run(t.Context())
		c, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{OnEvent: func(provisioning.Event) {},
			Backend: refusesBadImage{fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: backend}}}, Shape: provisioning.ClusterShape{RunID: "lab"}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		r := &rehearsal{Controller: c, t: t, dir: dir, text: rehearsedFile}
		r.put("setup.sh", "#!/bin/sh\necho first\n")
		r.reload(edits...)
		story(r)
	})
}

type refusesBadImage struct{ fakebackend.Checker }

func (b refusesBadImage) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if req.Spec.Shape.Image == "bad" {
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(provisioning.ErrInvalidSpec)
	}
	return b.Checker.CreateLease(ctx, req)
}

func (r *rehearsal) put(name, text string) {
	require.NoError(r.t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600))
}

// reload edits the file, lets an hour pass, and returns what plan has said.
func (r *rehearsal) reload(edits ...string) string {
	r.t.Helper()
	for edit := range slices.Chunk(edits, 2) {
		require.Contains(r.t, r.text, edit[0])
		r.text = strings.Replace(r.text, edit[0], edit[1], 1)
	}
	file, err := config.Parse([]byte(r.text), filepath.Join(r.dir, fleettest.File))
	require.NoError(r.t, err)
	c := &Candidate{Fleet: emptyFleet(file, new(access.Access))}
	c.Past, err = pastOf(r.Controller, file)
	require.NoError(r.t, err)
	file, err = c.Past.keepQuorums(file)
	require.NoError(r.t, err)
	c.File = file
	c.carried, err = c.Past.carryOver(file)
	require.NoError(r.t, err)
	c.carried.choices, err = c.Past.choose(file, r.keepsUserData)
	require.NoError(r.t, err)
	c.carried.choices.Programs, err = c.Past.choosePrograms(r.t.Context(), file, Options{Reads: r.reads})
	require.NoError(r.t, err)
	c.choices = c.carried.choices
	c.compareDirectories(r.t.Context())
	c.SeeHealth(r.Controller)
	require.NoError(r.t, c.keepBoots())
	c.plan, err = r.PlanUpdate(c.Shape("lab"))
	require.NoError(r.t, err)
	was := c.Past.Last()
	if was == nil {
		was = new(config.File)
	}
	add, remove, err := c.Memos()
	require.NoError(r.t, err)
	require.NoError(r.t, r.SetMemos(r.t.Context(), append(add, remove...)...))
	require.NoError(r.t, r.UpdateDesired(r.t.Context(), c.Shape("lab")))
	time.Sleep(time.Hour)
	r.last = c
	return Describe(was, c)
}

func (r *rehearsal) machines() (keys []provisioning.ExternalKey) {
	for _, slot := range r.Billed() {
		keys = append(keys, slot.Key)
	}
	return keys
}

// boots returns that of each machine.
func (r *rehearsal) boots() (boots []provisioning.BootSpec) {
	for _, key := range r.machines() {
		n, _ := r.Driver().Node(key.Node)
		boots = append(boots, n.Record.Spec.Boot)
	}
	return boots
}

// supervised returns how many machines are, and asserts that the keeper would answer them.
func (r *rehearsal) supervised() (n int) {
	for _, boot := range r.boots() {
		if slices.Contains(boot.Args, "swactor-members") {
			n++
		}
	}
	hasKeeper := r.last.File.Groups[0].Members != nil || hasGroup(r.last.carried.members, "app")
	assert.True(r.t, n == 0 || hasKeeper, "a supervised machine cannot start without the keeper")
	return n
}

func (r *rehearsal) isHalted() bool { return r.Driver().StatusOf("app").Halted > 0 }

// inBothDirections runs a story from version 1 to 2, and from 2 to 1. before is how many of three machines the first version supervises.
func inBothDirections(t *testing.T, story func(r *rehearsal, from, to string, before int)) {
	for _, c := range []struct {
		from, to string
		before   int
	}{{"version: 1", "version: 2", 0}, {"version: 2", "version: 1", 3}} {
		t.Run(c.to, func(t *testing.T) {
			rehearse(t, []string{"version: 1", c.from}, func(r *rehearsal) { story(r, c.from, c.to, c.before) })
		})
	}
}

func TestAGroupKeepsItsBootUntilItsSpecChanges(t *testing.T) {
	inBothDirections(t, func(r *rehearsal, from, to string, before int) {
		first := r.machines()
		require.Equal(r.t, before, r.supervised())
		assert.Regexp(r.t, "(?s)Once the machines of a group are replaced.*app keeps the boot of its machines.*No machine that exists now is replaced", r.reload(from, to))
		r.reload()
		assert.NotContains(r.t, r.reload(to, from), "keeps the boot")
		r.reload(from, to, "count: 3", "count: 4, rollout: {surge: 2}, health: {toleranceSeconds: 1h}")
		r.reload("count: 4", "count: 3")
		assert.Equal(r.t, first, r.machines())
		assert.Equal(r.t, before, r.supervised())

		assert.NotContains(r.t, r.reload("image: a", "image: b"), "keeps the boot")
		assert.Equal(r.t, 3-before, r.supervised())
		r.reload()
		assert.Empty(r.t, r.last.carried.files, "nothing needs the file of the other version any more")
	})
}

func TestAHaltGoesBackToTheBootThatWorked(t *testing.T) {
	inBothDirections(t, func(r *rehearsal, from, to string, before int) {
		r.reload(from, to, "image: a", "image: bad")
		require.True(r.t, r.isHalted())
		r.reload()
		r.Lost(r.machines()[0].Token(), "it is switched off")
		time.Sleep(time.Hour)
		repaired := r.machines()
		require.Len(r.t, repaired, 3)
		assert.Equal(r.t, before, r.supervised())

		r.reload("image: bad", "image: a")
		assert.Equal(r.t, repaired, r.machines(), "taking the change back replaces nothing")
	})
}

func TestAChangeOfTheVersionLeavesAHaltAlone(t *testing.T) {
	inBothDirections(t, func(r *rehearsal, from, to string, before int) {
		r.reload("image: a", "image: bad")
		first, halted := r.machines(), r.Shape().Groups[0].Boot
		r.reload(from, to)
		assert.True(r.t, r.isHalted())
		assert.Equal(r.t, halted, r.Shape().Groups[0].Boot)
		assert.Equal(r.t, first, r.machines())
		assert.Equal(r.t, before, r.supervised())
	})
}

func TestAGroupWithoutMachinesTakesTheBootOfItsVersion(t *testing.T) {
	inBothDirections(t, func(r *rehearsal, from, to string, before int) {
		r.reload(from, to, "count: 3", "count: 0")
		r.reload("count: 0", "count: 3")
		assert.Equal(r.t, 3-before, r.supervised())
	})
}

func TestOnlyTheVersionKeepsABoot(t *testing.T) {
	t.Run("secrets need supervision", func(t *testing.T) {
		rehearse(t, nil, func(r *rehearsal) {
			r.reload("version: 1", "version: 2", "count: 3", "count: 3, secretFiles: {TOKEN: token}")
			assert.Equal(r.t, 3, r.supervised())
		})
	})
	t.Run("version 1 replaces a group that loses its last key", func(t *testing.T) {
		rehearse(t, []string{"readyCommand: [probe]", "needs: [app]"}, func(r *rehearsal) {
			r.reload(", needs: [app]", "")
			assert.Zero(r.t, r.supervised())
		})
	})
}

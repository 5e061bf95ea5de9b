// This file has the commands that deploy the directory of a group, or restart its program.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
	"github.com/swactor/provisioning/members"
)

func groupOf(r *http.Request) provisioning.NodeGroupID {
	return provisioning.NodeGroupID(r.FormValue("group"))
}

// deployFiles begins a term with the file in force if the directory of a group has changed. It precedes a retry, which has
// other uses too, and so has to work on a host without that directory. For a filesPlanRequest it only says what would change.
func (s *Service) deployFiles(ctx context.Context, t *leader.Term, r request) (*leader.Term, answer) {
	group := r.group
	if s.leader.TearsDown() || group == "" {
		return t, answer{}
	}
	found := t.Fleet.ReadDirectories(ctx, group)
	if len(found) == 0 {
		return t, answer{}
	}
	d := found[0]
	if errors.Is(d.Err, packing.ErrNoDirectory) {
		return t, answer{text: d.Note() + "\n"}
	} else if len(d.Differs) == 0 {
		return t, answer{err: d.Err}
	}
	o := s.options(t.Fleet.Pinned, true)
	o.Directories, o.Running = fleet.Directories{group: d.Packed}, t.Fleet
	next, err := s.prepare(ctx, s.file, s.leader.Store().View, o)
	if err != nil {
		return t, answer{err: err}
	}
	changes := fleet.Describe(s.file, next)
	if r.kind == filesPlanRequest {
		next.Close()
		return t, answer{text: fmt.Sprintf("The directory of %s has changed, so it is deployed first.\n%s", group, changes)}
	}
	t, err = s.replace(ctx, t, next, true)
	return t, reloaded(changes, err)
}

// confirmProgram lets the program of a group replace a program that the store does not know.
func confirmProgram(ctx context.Context, t *leader.Term, group provisioning.NodeGroupID) error {
	if !t.Fleet.HasProgram(group) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	if err := members.ConfirmProgram(ctx, t.Controller, group); err != nil {
		return fmt.Errorf("the program of %s is not confirmed: %w; give the command again", group, err)
	}
	return nil
}

// restart reads the secrets again first if those of the group have changed, because that is the usual reason for it.
func (s *Service) restart(ctx context.Context, t *leader.Term, r request) (*leader.Term, error) {
	if err := t.Fleet.CheckRestart(r.group); err != nil {
		return t, err
	}
	secrets, err := t.Fleet.File.Group(r.group).ReadSecrets()
	if err == nil && !maps.Equal(secrets, t.Fleet.Secrets[r.group]) {
		t, err = s.rewire(ctx, t)
	}
	if err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	slog.Info("a person asks for a restart", "group", r.group, "command", r.kind)
	if r.kind == restartTogetherRequest {
		return t, members.RestartTogether(ctx, t.Controller, r.group)
	}
	return t, members.Restart(ctx, t.Controller, r.group)
}

// serveDirectories has a sentence for each directory that differs from the files in force.
func serveDirectories(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	control.SendJSON(w, t.Fleet.DirectoryNotes(r.Context(), groupOf(r)))
}

// serveRestartNote says whether a restart runs the setup of a group.
func serveRestartNote(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	control.SendJSON(w, t.Fleet.RestartNote(groupOf(r)))
}

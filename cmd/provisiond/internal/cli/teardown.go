// This file has the command teardown, which gives all machines back.

package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/daemon"
	"github.com/swactor/provisioning/cmd/provisiond/internal/examine"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/reclaim"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/cmd/provisiond/internal/tryout"
	"github.com/swactor/provisioning/members"
)

// teardown asks the service. If none runs, this process serves until the machines are gone.
func teardown(ctx context.Context, in *invocation) error {
	var cluster statusView
	err := in.get(ctx, "status.json?fresh", &cluster)
	if in.force && (err == nil || control.IsRefused(err)) {
		return errors.New("the service runs; stop it, and then give this command again")
	} else if in.force && errors.Is(err, fs.ErrPermission) {
		return err
	} else if in.force { // the state directory may be unusable, and then no service answers in it
		return in.tearDownByForce(ctx)
	} else if err == nil {
		err = in.tearDownService(ctx, cluster.Status.RunID)
	} else if errors.Is(err, control.ErrNotRunning) {
		err = in.tearDownAlone(ctx)
	}
	if err != nil {
		return err
	}
	if err := in.endLeftTryout(ctx); err != nil {
		return fmt.Errorf("the run is torn down, but the machine of \"check -rent\" may be left: %w", err)
	}
	fmt.Fprintln(in.out, tornDown)
	return nil
}

func (in *invocation) tearDownService(ctx context.Context, run string) error {
	kinds, err := in.service().Memberships(ctx)
	if err != nil {
		return err
	}
	if err := in.confirm(ctx, run, kinds); err != nil {
		return err
	}
	return forward(ctx, in)
}

// endLeftTryout comes after the teardown of the run, because it needs the same port.
func (in *invocation) endLeftTryout(ctx context.Context) error {
	state, err := config.FindState(in.path)
	if err != nil || !statedir.HasTryout(state) {
		return err
	}
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintln(in.out, "An earlier \"check -rent\" was interrupted, so its machine is given back too.")
	return tryout.End(ctx, *file, in.out)
}

func (in *invocation) tearDownAlone(ctx context.Context) error {
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	if err := in.confirm(ctx, string(file.Run), examine.StoredMemberships(ctx, file)); err != nil {
		return err
	}
	return daemon.New(file).TearDown(ctx, in.out)
}

func (in *invocation) tearDownByForce(ctx context.Context) error {
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	if err := in.confirm(ctx, string(file.Run), fleet.MembershipsOf(file.Groups)); err != nil {
		return err
	}
	return reclaim.Run(ctx, file, in.out)
}

const tornDown = "All machines are given back. To start again, give the run another name in the file."

func (in *invocation) confirm(ctx context.Context, run string, kinds fleet.Memberships) error {
	fmt.Fprint(in.out, describeTeardown(kinds))
	if in.yes {
		return nil
	}
	what := "gives all machines of " + run + " back after their jobs"
	if in.force {
		what = "destroys all machines of " + run + " at once, which kills their jobs"
	}
	if !in.asksFor(ctx, "This "+what+", and cannot be taken back.\nType its name to go on: ", run) {
		return errors.New("nothing is torn down; in a script, pass -yes")
	}
	return nil
}

// asksFor prints a question, and reports whether the operator types the name.
func (in *invocation) asksFor(ctx context.Context, question, name string) bool {
	fmt.Fprint(in.out, question)
	typed := make(chan string, 1)
	go func() {
		text, _ := bufio.NewReader(in.in).ReadString('\n') // without input, the name is missing
		typed <- strings.TrimSpace(text)
	}()
	select {
	case text := <-typed:
		return text == name
	case <-ctx.Done():
		return false
	}
}

func describeTeardown(kinds fleet.Memberships) (text string) {
	for _, id := range slices.Sorted(maps.Keys(kinds)) {
		if kinds[id] == members.Quorum {
			text += fmt.Sprintf("%s: in a teardown all members go at once, which ERASES THE DATA of the quorum.\n", id)
		}
	}
	return text
}

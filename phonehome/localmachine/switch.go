// This file stops machines and starts them again.

package localmachine

import (
	"context"
	"errors"
	"os"

	"github.com/swactor/provisioning"
)

// laterBoot is the script of each boot but the first. Like cloud-init, it does not run the user data again.
const laterBoot = `for program in "$PHONEHOME_PER_BOOT"/*; do [ ! -x "$program" ] || "$program"; done`

// ValidateSwitch returns nil, because every local machine can be stopped.
func (*Provider) ValidateSwitch(provisioning.NodeGroupSpec) []provisioning.ShapeFault { return nil }

// SwitchOff kills the processes of a machine, and keeps its directory. It returns
// [provisioning.ErrStillWorking] until they have ended, and a LeaseLost if there is no such machine.
func (p *Provider) SwitchOff(ctx context.Context, req provisioning.FollowRequest) error {
	m := p.machineOf(req.Key)
	if err := m.checkExists(); err != nil {
		return err
	}
	if err := m.switchOff(); err != nil {
		return err
	}
	switch runs, err := p.runs(req.Key); {
	case err != nil:
		return err
	case runs:
		return provisioning.ErrStillWorking
	}
	return m.sweep(ctx)
}

// SwitchOn starts a stopped machine, which runs the programs in its directory $PHONEHOME_PER_BOOT. It returns
// [provisioning.ErrStillWorking] while the machine is stopping, and a LeaseLost if there is no such machine.
func (p *Provider) SwitchOn(ctx context.Context, req provisioning.FollowRequest) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := ctx.Err(); err != nil { // DestroyLease may have overtaken this call
		return provisioning.NotStarted(err)
	}
	m := p.machineOf(req.Key)
	if err := m.checkExists(); err != nil {
		return err
	}
	runs, err := m.runs()
	if err != nil {
		return err
	}
	if runs {
		if _, err = os.Stat(m.path(bootFile)); isAbsent(err) {
			return provisioning.ErrStillWorking
		}
		return err
	}
	if err := m.sweep(ctx); err != nil { // the new boot replaces the mark by which they are found
		return err
	}
	return m.boot(laterBoot, p.config.Env)
}

func (m machine) checkExists() error {
	_, err := os.Stat(m.dir)
	if isAbsent(err) {
		return provisioning.LeaseLost(errors.New("localmachine: the machine is gone"))
	}
	return err
}

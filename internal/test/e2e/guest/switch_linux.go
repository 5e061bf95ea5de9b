// This file stops machines and starts them again.

package guest

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/swactor/provisioning"
)

// offMark is a directory that boot.sh makes after a shutdown. The machine boots when it is removed.
func (m *Machine) offMark() string { return m.cgroup + "/off" }

// IsOff reports whether the machine has shut down, and waits for [Cloud.SwitchOn].
func (m *Machine) IsOff() bool {
	_, err := os.Stat(m.offMark())
	return err == nil
}

// CutPower kills all processes of the machine, which is off a moment later. Unlike a real power cut, this loses no data.
func (m *Machine) CutPower() error {
	boots, err := filepath.Glob(m.cgroup + "/*/payload/cgroup.kill")
	err = errors.Join(err, os.Mkdir(m.cgroup+"/cut", 0o755))
	for _, kill := range boots {
		err = errors.Join(err, os.WriteFile(kill, []byte("1"), 0))
	}
	return err
}

// ValidateSwitch returns nil, because every machine can be stopped.
func (*Cloud) ValidateSwitch(provisioning.NodeGroupSpec) []provisioning.ShapeFault { return nil }

// SwitchOff shuts a machine down in order, as a cloud does. Lists and look-ups do not show that.
func (c *Cloud) SwitchOff(_ context.Context, req provisioning.FollowRequest) error {
	m := c.Machines()[req.Key]
	if m == nil {
		return provisioning.LeaseLost(errors.New("guest: there is no such machine"))
	}
	if _, err := os.Stat(m.offMark()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_, err := m.Run("systemctl --no-block poweroff") // it fails once the shutdown is under way
	return errors.Join(provisioning.ErrStillWorking, err)
}

// SwitchOn boots a machine that was shut down, with the same disk.
func (c *Cloud) SwitchOn(_ context.Context, req provisioning.FollowRequest) error {
	m := c.Machines()[req.Key]
	if m == nil {
		return provisioning.LeaseLost(errors.New("guest: there is no such machine"))
	}
	if err := os.Remove(m.offMark()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

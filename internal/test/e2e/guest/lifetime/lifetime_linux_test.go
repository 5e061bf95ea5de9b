// Package lifetime tests the user data of EC2's Lifetime, and the timer of a task, on a real guest.
package lifetime

import (
	"context"
	"encoding/base64"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	ec2 "github.com/swactor/provisioning/contrib/ec2"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

func TestMain(m *testing.M) { guest.Main(m) }

// boot boots a machine with a Lifetime of an hour and the user's own user data.
func boot(t *testing.T, own string) *guest.Machine {
	var encoded string
	provider, err := ec2.New(ec2.Config{
		Region: "north", URL: "http://127.0.0.1:1", Secret: make(sshboot.Secret, 32), Lifetime: time.Hour,
		UserData:    own,
		KeepDisks:   true, // the server knows no image
		Credentials: func(context.Context) (ec2.Credentials, error) { return ec2.Credentials{}, nil },
		HTTPClient: &http.Client{Transport: &providertest.Wire{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			encoded = r.PostFormValue("UserData")
			w.WriteHeader(http.StatusBadRequest)
		})}},
	})
	require.NoError(t, err)
	_, err = provider.CreateLease(t.Context(), providertest.Request(provisioning.NodeShape{}))
	require.ErrorIs(t, err, provisioning.ErrRejected)
	userData, err := base64.StdEncoding.DecodeString(encoded)
	require.NoError(t, err)
	machine, err := guest.Boot(t, string(userData))
	require.NoError(t, err)
	return machine
}

// The limit of the bill does not depend on other user data. Each of these three alone would
// remove a file that a cloud-config writes, or keep it from running.
func TestShutdownBesideOtherUserData(t *testing.T) {
	for name, own := range map[string]string{
		"empty list":            "write_files:\n",
		"owner is missing":      "users: [default, {name: app}]\nwrite_files: [{path: /etc/app.conf, owner: 'app:app'}]\n",
		"own choice of modules": "cloud_final_modules: [[scripts-user, always]]\n",
	} {
		t.Run(name, func(t *testing.T) {
			machine := boot(t, "#cloud-config\n"+own)
			require.EventuallyWithT(t, func(t *assert.CollectT) {
				_, err := machine.Run("test -e /run/cloud-init/result.json")
				require.NoError(t, err)
			}, 5*time.Minute, time.Second)
			_, err := machine.Run("grep ssh-ed25519 /root/.ssh/authorized_keys")
			require.NoError(t, err, "the node would become ready")
			_, err = machine.Run("grep poweroff /run/systemd/shutdown/scheduled")
			require.NoError(t, err, "no shutdown is planned")
		})
	}
}

func TestShutdownSurvivesReboot(t *testing.T) {
	machine := boot(t, "#cloud-config\nwrite_files: [{path: /etc/mine}]\n")
	shutdownAt := func() time.Time {
		var microseconds int64
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			out, err := machine.Run("test -e /etc/mine; test ! -e /run/old-boot; sed -n s/^USEC=//p /run/systemd/shutdown/scheduled")
			require.NoError(t, err)
			microseconds, err = strconv.ParseInt(out, 10, 64)
			require.NoError(t, err)
		}, 5*time.Minute, time.Second)
		return time.UnixMicro(microseconds)
	}
	first := shutdownAt()
	require.WithinDuration(t, time.Now().Add(time.Hour), first, 5*time.Minute)
	_, err := machine.Run(`cd /var/lib/cloud/instance
		read lifetime deadline <swactor-lifetime
		echo $lifetime $((deadline - 1800)) >swactor-lifetime # as if half an hour had passed
		touch /run/old-boot
		systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot`)
	require.NoError(t, err)
	require.WithinDuration(t, first.Add(-30*time.Minute), shutdownAt(), 5*time.Minute)
}

package vastprovisioning

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func rentForTask(t *testing.T, m *market, script func(provisioning.CreateLeaseRequest) string) error {
	p, err := New(Config{APIKey: apiKey, URL: m.url, Script: script})
	require.NoError(t, err)
	req := providertest.Request(group.Shape)
	req.Spec.Boot, req.EndAfter = members.Boot(members.Commands{}), time.Minute
	_, err = p.CreateLease(t.Context(), req)
	return err
}

// The container is a directory and a process group without systemd, in which time passes faster.
func TestAMachineOfATaskDestroysItself(t *testing.T) {
	m, dir := newMarket(t, 1), t.TempDir()
	require.NoError(t, rentForTask(t, m, func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho booted\n" }))
	m.Fail(http.MethodDelete, http.StatusBadGateway, "")
	for name, text := range map[string]string{"systemd-run": "exit 127", "setsid": `exec "$@"`, "sleep": "exec /bin/sleep 0.01"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), fmt.Appendln([]byte("#!/bin/sh\n"), text), 0o700))
	}
	script, env := m.Container(m.Instances()[0].ID)
	container := exec.Command("sh", "-c", strings.NewReplacer("/var/lib/", dir+"/", "/run/", dir+"/").Replace(script))
	container.Env, container.SysProcAttr = append(env, "PATH="+dir+":"+os.Getenv("PATH")), &syscall.SysProcAttr{Setpgid: true}
	out, err := container.CombinedOutput()
	require.NoError(t, err, "%s", out)
	defer syscall.Kill(-container.Process.Pid, syscall.SIGKILL)
	require.Equal(t, "booted\n", string(out))
	require.Eventually(t, func() bool { return len(m.Instances()) == 0 }, time.Minute, 20*time.Millisecond)
	require.Zero(t, m.Faults(http.MethodDelete))
	require.NotContains(t, script, "Bearer "+apiKey)
}

func TestRoomForTheTimer(t *testing.T) {
	m := newMarket(t, 1)
	err := rentForTask(t, m, func(provisioning.CreateLeaseRequest) string { return strings.Repeat("x", maxScript) })
	require.ErrorIs(t, err, provisioning.ErrInvalidSpec)
	require.ErrorContains(t, err, "with the timer of its task")

	home := phonehome.Config{URL: "https://fleet.invalid/home", Secret: make([]byte, 32), CA: strings.Repeat("x", 600)}
	require.NoError(t, rentForTask(t, m, home.Script))
	script, _ := m.Container(m.Instances()[0].ID)
	t.Log(len(script))
	require.LessOrEqual(t, len(script), maxScript-600, "a link over SSH has to fit too")
}

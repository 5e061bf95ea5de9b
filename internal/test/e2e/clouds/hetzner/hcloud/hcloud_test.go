//go:build hcloud

// Package hcloud tests the script hcloud.sh of contrib/command with Hetzner's own tool, against
// the test server of contrib/hetzner.
package hcloud

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/commandtest"
	"github.com/swactor/provisioning/contrib/hetzner/internal/hetznertest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

var (
	group  = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: "debian-13", InstanceType: "cx23"}}
	config = commandprovisioning.Config{
		Command: []string{"../../../../../../contrib/command/scripts/hcloud.sh"}, Reads: []string{"image", "instanceType"},
		Secret: make(sshboot.Secret, 32), Settle: 2 * time.Second, ListGap: 100 * time.Millisecond,
	}
)

// newProject returns a test server, and the variables that point the tool at it.
func newProject(t *testing.T) (*hetznertest.Server, []string) {
	_, err := exec.LookPath("hcloud")
	require.NoError(t, err, "install Debian's hcloud-cli and jq")
	token := strings.Repeat("0", 64)
	project := hetznertest.New(token)
	project.SSHKeys, project.Rate = []string{"fleet"}, 1e9
	mux := http.NewServeMux()
	mux.Handle("/", project)
	mux.HandleFunc("GET /v1/ssh_keys", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"ssh_keys":[{"id":1,"name":"fleet"}]}`)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return project, []string{"HCLOUD_ENDPOINT=" + server.URL + "/v1", "HCLOUD_TOKEN=" + token, "HCLOUD_CONFIG=" + t.TempDir() + "/none", "SSH_KEY=fleet"}
}

func TestProgram(t *testing.T) {
	t.Parallel()
	project, env := newProject(t)
	config := config
	config.Env = env
	commandtest.CheckProgram(t, commandtest.Program{Config: config, Group: group, Tool: "hcloud"})
	require.Empty(t, project.Live(""))
}

func TestCreate(t *testing.T) {
	t.Parallel()
	project, env := newProject(t)
	config, req := config, providertest.Request(group.Shape)
	config.Env, project.Quota = env, 1
	provider, err := commandprovisioning.New(config)
	require.NoError(t, err)

	long := req
	long.Key.Node = provisioning.NewLogicalNodeID(provisioning.NodeGroupID(strings.Repeat("g", 40)), 0)
	_, err = provider.CreateLease(t.Context(), long)
	providertest.Failed(t, err, provisioning.ClassRejected, provisioning.ErrInvalidSpec)
	require.ErrorContains(t, err, "labels")

	_, err = provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	require.Equal(t, config.Secret.CloudConfig(req.Key), project.Live("")[0].UserData)

	req.Key.Attempt++
	_, err = provider.CreateLease(t.Context(), req)
	providertest.Failed(t, err, provisioning.ClassRejected, provisioning.ErrQuota)
}

func TestCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short; make e2e ONLY=providers runs it")
	}
	commandtest.Check(t, config, group, fakebackend.Name, func(t *testing.T) commandtest.Subject {
		project, env := newProject(t)
		return commandtest.Subject{
			Env:  env,
			Live: func(key provisioning.ExternalKey) (int, error) { return len(project.Live(key.Name(63))), nil },
			Kill: func(key provisioning.ExternalKey) error {
				project.SetStatus(project.Live(key.Name(63))[0].ID, "off")
				return nil
			},
			Unlist: func(key provisioning.ExternalKey) error { clear(project.Live(key.Name(63))[0].Labels); return nil },
		}
	}, "name-conflict") // Hetzner refuses its labels; see TestCreate
}

// This file uses links from a Go program, and checks the limits of their key.

package laptop

import (
	"context"
	"crypto/tls"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/sshlink"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/phonehome"
)

// bootWithLink returns a machine that has got ready through its link, and the key of that link, which has ended.
func bootWithLink(t *testing.T) (*guest.Machine, ssh.Signer) {
	home, secure, err := phonehome.OpenIdentity(t.TempDir(), "https://127.0.0.1:8481", false)
	require.NoError(t, err)
	script, err := sshlink.Script(home, home.Script)
	require.NoError(t, err)
	cloud := &guest.Cloud{T: t, UserData: func(req provisioning.CreateLeaseRequest) (string, error) { return script(req), nil }}
	backend, err := phonehome.New(cloud, home)
	require.NoError(t, err)
	port, err := tls.Listen("tcp", "127.0.0.1:0", secure)
	require.NoError(t, err)
	defer port.Close()
	go http.Serve(port, backend) // until Close

	links, err := sshlink.New(sshlink.Config{Home: home, Addr: port.Addr().String(), Providers: map[provisioning.ProviderKind]phonehome.Provider{"": cloud}})
	require.NoError(t, err)
	group := provisioning.NodeGroupSpec{GroupID: "worker", Count: 1, Boot: provisioning.BootSpec{StartSwactorCommand: "sh -c 'touch ready; exec sleep infinity'"}}
	controller, err := provisioning.NewController(links.Configure(provisioning.ControllerConfig{
		Backend: backend, Store: provisioning.NoStore, Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group}}}))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- links.Run(ctx, controller) }()
	require.NoError(t, controller.WaitConverged(ctx, 0))
	billed, err := controller.Close(ctx)
	require.NoError(t, err)
	cancel()
	require.NoError(t, <-ended)
	key := billed[0].Key
	return cloud.Machines()[key], sshboot.Secret(slices.Concat(home.Secret, []byte(key.Token()))).LoginKey()
}

func TestTheKeyOpensNoShellAndReachesNoOtherPort(t *testing.T) {
	t.Parallel()
	machine, key := bootWithLink(t)
	logIn := func(user string) (*ssh.Client, error) {
		return ssh.Dial("tcp", machine.Address+":22", &ssh.ClientConfig{User: user, Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}, HostKeyCallback: ssh.InsecureIgnoreHostKey()})
	}
	_, err := logIn("root")
	assert.ErrorContains(t, err, "unable to authenticate")
	client, err := logIn("swactor-link")
	require.NoError(t, err)
	defer client.Close()

	session, err := client.NewSession()
	require.NoError(t, err)
	assert.Error(t, session.RequestPty("xterm", 24, 80, nil))
	require.NoError(t, session.Run("touch /tmp/ran"))
	assert.True(t, succeeds(machine, "[ ! -e /tmp/ran ]"))

	_, err = client.Dial("tcp", "127.0.0.1:22")
	assert.ErrorContains(t, err, "prohibited")
	for _, address := range []string{"127.0.0.1:9000", "0.0.0.0:8481"} {
		_, err = client.Listen("tcp", address)
		assert.ErrorContains(t, err, "denied", address)
	}
	await(t, "its own port is forwarded", func() bool {
		_, err := client.Listen("tcp", "127.0.0.1:8481")
		return err == nil
	})
}

package lifetime

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	"github.com/swactor/provisioning"
	ec2 "github.com/swactor/provisioning/contrib/ec2"
	gce "github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// refusing returns a client whose requests reach only read.
func refusing(read func(*http.Request)) *http.Client {
	return &http.Client{Transport: &providertest.Wire{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		read(r)
		w.WriteHeader(http.StatusBadRequest)
	})}}
}

// ofEC2 returns the user data that the provider sends. setup is the user's own.
func ofEC2(home phonehome.Config, setup string, req provisioning.CreateLeaseRequest) (string, error) {
	var encoded string
	provider, err := ec2.New(ec2.Config{Region: "north", URL: "http://127.0.0.1:1", UserData: setup, Script: home.Script,
		KeepDisks:   true, // the server knows no image
		Credentials: func(context.Context) (ec2.Credentials, error) { return ec2.Credentials{}, nil },
		HTTPClient:  refusing(func(r *http.Request) { encoded = r.PostFormValue("UserData") })})
	if err != nil {
		return "", err
	}
	if _, err := provider.CreateLease(context.Background(), req); encoded == "" {
		return "", err
	}
	data, err := base64.StdEncoding.DecodeString(encoded)
	return string(data), err
}

// ofGCE is like ofEC2, and returns a startup script.
func ofGCE(home phonehome.Config, setup string, req provisioning.CreateLeaseRequest) (string, error) {
	var sent compute.Instance
	var unread error
	service, err := compute.NewService(context.Background(), option.WithEndpoint("http://127.0.0.1:1/"),
		option.WithHTTPClient(refusing(func(r *http.Request) { unread = json.NewDecoder(r.Body).Decode(&sent) })))
	if err != nil {
		return "", err
	}
	provider, err := gce.New(gce.Config{Service: service, Project: "fleet", UserData: setup, Script: home.Script, NoCloudInit: true})
	if err != nil {
		return "", err
	}
	if _, err = provider.CreateLease(context.Background(), req); sent.Metadata != nil {
		for _, item := range sent.Metadata.Items {
			if item.Key == "startup-script" {
				return *item.Value, nil
			}
		}
	}
	return "", errors.Join(unread, err)
}

type cloudKind struct {
	userData func(phonehome.Config, string, provisioning.CreateLeaseRequest) (string, error)
	boot     func(*testing.T, string) (*guest.Machine, error)
}

func eachCloud(t *testing.T, test func(*testing.T, cloudKind)) {
	t.Parallel()
	for name, kind := range map[string]cloudKind{"ec2": {ofEC2, guest.Boot}, "gce": {ofGCE, guest.BootWithoutCloudInit}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

func awaitSuccess(t *testing.T, m *guest.Machine, script string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		_, err := m.Run(script)
		require.NoError(t, err)
	}, 3*time.Minute, time.Second, script)
}

func TestAMachineWhoseSetupHangsPowersOff(t *testing.T) {
	eachCloud(t, func(t *testing.T, kind cloudKind) {
		req := providertest.Request(provisioning.NodeShape{Zone: "north-a"})
		req.EndAfter = 20 * time.Second
		data, err := kind.userData(phonehome.Config{URL: "http://127.0.0.1:1"}, "#!/bin/sh\nexec sleep 9999\n", req)
		require.NoError(t, err)
		machine, err := kind.boot(t, data)
		require.NoError(t, err)
		require.Eventually(t, machine.IsOff, 5*time.Minute, time.Second)
	})
}

// The first timer has ten hours, so only an answer can have set the one that ends the machine. The command is not root.
func TestAKeptMachinePowersOffWithoutTheService(t *testing.T) {
	if !verify.Full() {
		t.Skip("it takes minutes; run it with -verify")
	}
	eachCloud(t, func(t *testing.T, kind cloudKind) {
		var isDown atomic.Bool
		mux := http.NewServeMux()
		listener, err := net.Listen("tcp", guest.Host+":0")
		require.NoError(t, err)
		web := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isDown.Load() {
				panic(http.ErrAbortHandler)
			}
			mux.ServeHTTP(w, r)
		})}}
		web.StartTLS()
		t.Cleanup(web.Close)
		const setup = "#!/bin/sh\nuseradd -m job; echo " + guest.Host + " example.com >>/etc/hosts\n" // the name in the certificate
		home := phonehome.Config{URL: fmt.Sprintf("https://example.com:%d/home", listener.Addr().(*net.TCPAddr).Port), Secret: make([]byte, 32),
			Interval: 2 * time.Second, CA: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))}
		cloud := &guest.Cloud{T: t, Boot: kind.boot,
			UserData: func(req provisioning.CreateLeaseRequest) (string, error) { return kind.userData(home, setup, req) }}
		backend, err := phonehome.New(cloud, home)
		require.NoError(t, err)
		keeper, err := members.New(members.Group{ID: "g", Count: 1, Task: &members.Task{MaxDuration: 9 * time.Hour, KeepFor: 80 * time.Second},
			Program: &members.Program{Commands: members.Commands{Command: []string{"true"}}}})
		require.NoError(t, err)
		mux.Handle("/home", backend)
		mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
		group := provisioning.NodeGroupSpec{GroupID: "g", Shape: provisioning.NodeShape{Zone: "north-a"},
			Boot: provisioning.BootSpec{Env: map[string]string{phonehome.UserVariable: "job"}}}
		c, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group}}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		require.Eventually(t, func() bool { return members.ResultOf(c, "g").EndsItself }, 4*time.Minute, 200*time.Millisecond)
		key, idleUntil := members.List(c, "g")[0].Key, members.ResultOf(c, "g").IdleUntil
		machine := cloud.Machines()[key]
		isDown.Store(true)
		_, err = c.Close(t.Context())
		require.NoError(t, err)

		// The timer outlasts a full disk, a reboot and its own death.
		awaitSuccess(t, machine, "! cat /dev/zero >/var/filler; touch /run/old-boot; systemd-run --on-active=1 --timer-property=AccuracySec=1 reboot")
		awaitSuccess(t, machine, "test ! -e /run/old-boot; systemctl is-active swactor-timer; systemctl kill -s KILL swactor-timer")
		require.Eventually(t, machine.IsOff, 4*time.Minute, time.Second)
		require.True(t, time.Now().After(idleUntil), "it has ended early")

		// A person who switches it on has time to save its files.
		require.NoError(t, cloud.SwitchOn(t.Context(), provisioning.FollowRequest{Key: key}))
		awaitSuccess(t, machine, "read left rest <$(echo /var/lib/phonehome-*.timer); test $left -gt 300; test $left -le 600")
	})
}

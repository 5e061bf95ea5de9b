// Package etcdtest runs etcd in the process of a test.
package etcdtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// Cluster is an etcd cluster that ends with its test.
type Cluster struct {
	Members   []*embed.Etcd
	Endpoints []string // in the order of Members
}

// Start starts a cluster of so many members on this machine.
func Start(t testing.TB, members int) *Cluster {
	t.Helper()
	return startOn(t, members, listen)
}

// startOn starts a cluster on the ports that take finds. etcd accepts no listener, so a port has to be closed before
// etcd can bind it. Another test may draw it in between, and a child process keeps a copy of the socket until its
// exec. In both cases the cluster starts again on other ports.
func startOn(t testing.TB, members int, take func(testing.TB) net.Listener) *Cluster {
	t.Helper()
	c, err := tryToStart(t, members, take)
	for errors.Is(err, syscall.EADDRINUSE) {
		c, err = tryToStart(t, members, take)
	}
	require.NoError(t, err)
	for _, member := range c.Members {
		t.Cleanup(member.Close)
	}
	for _, member := range c.Members {
		<-member.Server.ReadyNotify()
	}
	return c
}

// tryToStart leaves nothing running if it fails.
func tryToStart(t testing.TB, members int, take func(testing.TB) net.Listener) (*Cluster, error) {
	c := &Cluster{}
	var configs []*embed.Config
	var initial []string
	var ports []net.Listener // two of each member, held so that none is drawn twice
	for i := range members {
		config := embed.NewConfig()
		config.Name, config.Dir, config.LogLevel = fmt.Sprint("member", i), filepath.Join(t.TempDir(), "etcd"), "panic"
		config.UnsafeNoFsync = true // a test does not cut the power
		ports = append(ports, take(t), take(t))
		client := url.URL{Scheme: "http", Host: ports[2*i].Addr().String()}
		peer := url.URL{Scheme: "http", Host: ports[2*i+1].Addr().String()}
		config.ListenClientUrls, config.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
		config.ListenPeerUrls, config.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
		configs, initial = append(configs, config), append(initial, config.Name+"="+peer.String())
		c.Endpoints = append(c.Endpoints, client.Host)
	}
	for _, port := range ports {
		require.NoError(t, port.Close())
	}
	for _, config := range configs {
		config.InitialCluster = strings.Join(initial, ",")
		member, err := embed.StartEtcd(config)
		if err != nil {
			for _, started := range c.Members {
				started.Server.HardStop() // or Close would wait for a quorum
				started.Close()
			}
			return nil, err
		}
		c.Members = append(c.Members, member)
	}
	return c, nil
}

// Client returns a client of the cluster. Use options to disturb its calls.
func (c *Cluster) Client(t testing.TB, options ...grpc.DialOption) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints, DialOptions: options, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// listen takes a port. Outgoing connections have ports above 32767.
func listen(t testing.TB) net.Listener {
	for {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10_000+rand.IntN(10_000)))
		if !errors.Is(err, syscall.EADDRINUSE) {
			require.NoError(t, err)
			return l
		}
	}
}

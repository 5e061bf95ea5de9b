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
	"time"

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
	c := &Cluster{Members: make([]*embed.Etcd, members)}
	var configs []*embed.Config
	var initial []string
	var ports []net.Listener // two of each member, which keep them free for it
	for i := range members {
		config := embed.NewConfig()
		config.Name, config.Dir, config.LogLevel = fmt.Sprint("member", i), filepath.Join(t.TempDir(), "etcd"), "panic"
		config.UnsafeNoFsync = true // a test does not cut the power
		ports = append(ports, listen(t), listen(t))
		client := url.URL{Scheme: "http", Host: ports[2*i].Addr().String()}
		peer := url.URL{Scheme: "http", Host: ports[2*i+1].Addr().String()}
		config.ListenClientUrls, config.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
		config.ListenPeerUrls, config.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
		configs, initial = append(configs, config), append(initial, config.Name+"="+peer.String())
		c.Endpoints = append(c.Endpoints, client.Host)
	}
	for i, config := range configs {
		config.InitialCluster = strings.Join(initial, ",")
		release(t, ports[2*i])
		release(t, ports[2*i+1])
		member, err := embed.StartEtcd(config)
		require.NoError(t, err)
		t.Cleanup(member.Close)
		c.Members[i] = member
	}
	for _, member := range c.Members {
		<-member.Server.ReadyNotify()
	}
	return c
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

// release closes a port, and waits until it is free. If another test is starting a program just
// then, the child process keeps a copy of the socket open until its exec.
func release(t testing.TB, port net.Listener) {
	require.NoError(t, port.Close())
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", port.Addr().String())
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	}, time.Minute, time.Millisecond)
}

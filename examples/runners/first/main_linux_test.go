package main

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/service"
)

func TestTheFirstPoolOfTheManual(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	dir, addrs := t.TempDir(), freeAddresses(t, 2)
	server := service.Server{Addr: addrs[0], PageAddr: addrs[1], Password: "password"}
	machines := func() int {
		found, err := os.ReadDir(filepath.Join(dir, "machines"))
		require.NoError(t, err)
		return len(found)
	}

	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { defer stop(); ended <- runLocally(running, server, dir) }()
	var answer *http.Response
	for ; answer == nil && running.Err() == nil; time.Sleep(50 * time.Millisecond) { // until the port is open
		request, err := http.NewRequestWithContext(running, "POST", "http://:password@"+server.PageAddr+"/jobs/hello", strings.NewReader("echo $SWACTOR_RUN"))
		require.NoError(t, err)
		answer, _ = http.DefaultClient.Do(request)
	}
	if answer == nil {
		t.Fatal("the service has ended without an answer:", <-ended)
	}
	defer answer.Body.Close()
	output, err := io.ReadAll(answer.Body)
	stop()
	require.NoError(t, errors.Join(err, <-ended))
	require.Equal(t, "jobs\n", string(output))
	require.Positive(t, machines(), "the machine outlives the service")

	server.Teardown = true
	require.NoError(t, runLocally(ctx, server, dir))
	require.Zero(t, machines())
}

// freeAddresses holds each port until all are chosen, so that they differ.
func freeAddresses(t *testing.T, n int) (addrs []string) {
	for range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close()
		addrs = append(addrs, listener.Addr().String())
	}
	return addrs
}

// This file is the cloud of local machines. Each cluster has an haproxy, which outlives the service as its machines do.

package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// haproxyConfig has a server for each slot of the control plane, and more for successors. They change without a reload,
// so no connection is cut.
const haproxyConfig = `global
	stats socket unix@socket level admin mode 600
	noreuseport
	maxconn 400
listen api
	bind %s
	timeout connect 5s
	timeout client 1h
	timeout server 1h
	timeout check 10s
	retries 3
	option redispatch 1
	option httpchk GET /readyz
	server-template slot 0-7 127.0.0.1:6443 disabled check check-ssl verify none inter 1s fall 2 rise 1
`

const haproxySlots = 8

// local is a Cloud. The path of Dir has to be short, because that of a socket has about 100 bytes.
type local struct{ Dir string }

func (local) Equip(id provisioning.NodeGroupID, g *clusters.Group) {
	if id != controlPlane {
		g.Members.Program.Env["KUBELET"] = "kwok"
	}
}

func (l local) dirOf(run provisioning.RunID) string {
	return filepath.Join(l.Dir, provisioning.RunToken(run))
}

func (l local) Ensure(ctx context.Context, run provisioning.RunID, servers map[provisioning.ProviderLeaseID]members.Member, _ []members.Member) (Site, error) {
	hash := sha256.Sum256([]byte(run))
	site := Site{Endpoint: fmt.Sprintf("127.%d.%d.%d:7443", 1+hash[0]%254, hash[1], 1+hash[2]%254)}
	if _, err := l.ask(ctx, run, "show info"); isNotRunning(err) {
		if err := l.start(ctx, run, site); err != nil {
			return site, err
		}
	}
	var commands []string
	isUsed := make(map[int]bool)
	for _, m := range servers {
		isUsed[m.Index] = true
		commands = append(commands, fmt.Sprintf("set server api/slot%d addr %s; enable server api/slot%[1]d", m.Index, m.Host))
	}
	for index := range haproxySlots {
		if !isUsed[index] {
			commands = append(commands, fmt.Sprintf("disable server api/slot%d", index))
		}
	}
	_, err := l.ask(ctx, run, strings.Join(commands, "; "))
	return site, err
}

func (l local) start(ctx context.Context, run provisioning.RunID, site Site) error {
	dir := l.dirOf(run)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "haproxy.cfg"), fmt.Appendf(nil, haproxyConfig, site.Endpoint), 0o600); err != nil {
		return err
	}
	haproxy := exec.CommandContext(ctx, "haproxy", "-D", "-f", "haproxy.cfg")
	haproxy.Dir = dir
	haproxy.Env = []string{} // that of the service has its key
	if output, err := haproxy.CombinedOutput(); err != nil {
		return fmt.Errorf("starting haproxy: %w: %s", err, output)
	}
	return nil
}

// Remove asks haproxy for its process ID, because a stored one could be that of a stranger by now.
func (l local) Remove(ctx context.Context, run provisioning.RunID) error {
	info, err := l.ask(ctx, run, "show info")
	if isNotRunning(err) {
		return os.RemoveAll(l.dirOf(run))
	} else if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(info, "\nPid: ")
	line, _, _ := strings.Cut(rest, "\n")
	pid, err := strconv.Atoi(line)
	if err != nil {
		return fmt.Errorf("haproxy has not named its process: %w", err)
	}
	process, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	if err := process.Kill(); err != nil {
		return err
	}
	return os.RemoveAll(l.dirOf(run))
}

// ask sends a line to the haproxy of a run, and returns the answer.
func (l local) ask(ctx context.Context, run provisioning.RunID, commands string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(l.dirOf(run), "socket"))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := fmt.Fprintln(conn, commands); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(conn)
	return string(answer), err
}

func isNotRunning(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
}

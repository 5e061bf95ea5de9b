//go:build apiserver

// This file runs the service with real servers, in namespaces that have no route out.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/swactor/provisioning/condition"
)

// patience is far above the longest wait on a busy computer. Only a failing test uses it up.
const patience = 30 * time.Minute

// isolate is the first process of the namespaces, and so collects their orphans.
const isolate = `mount -t tmpfs none "$SITE" && ip link set lo up && "$@"; exit`

// site is a service with one cluster.
type site struct {
	*testing.T
	dir         string
	tolerance   time.Duration
	stopService func()
	kube        *kubernetes.Clientset // with the kubeconfig of the customer
}

// isolated runs body in a new process, beside the other tests. All that it has started ends with that process.
func isolated(t *testing.T, tolerance time.Duration, body func(*site)) {
	if dir := os.Getenv("SITE"); dir != "" {
		s := &site{T: t, dir: dir, tolerance: tolerance}
		t.Cleanup(s.showLogsOfFailure)
		s.startService()
		defer func() { s.stopService() }()
		body(s)
		return
	}
	t.Parallel()
	dir, err := os.MkdirTemp("", "kaas") // the path of a t.TempDir is too long for a socket
	require.NoError(t, err)
	defer os.Remove(dir)
	cmd := exec.Command("unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", isolate, "sh",
		os.Args[0], "-test.v", fmt.Sprint("-test.short=", testing.Short()), "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{"SITE=" + dir, "HOME=" + dir, "PATH=" + os.Getenv("PATH") + ":/usr/sbin"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	runtime.LockOSThread() // the signal is sent when this thread ends
	defer runtime.UnlockOSThread()
	require.NoError(t, cmd.Run())
}

func (s *site) startService() {
	ctx, cancel := context.WithCancel(s.Context())
	ended := make(chan error)
	go func() {
		ended <- run(ctx, settings{dir: s.dir, apiAddress: "127.0.0.1:8080", homeAddress: "127.0.0.1:8443", versions: older + "," + newer,
			tolerance: s.tolerance, key: testKey, password: testPassword})
	}()
	s.stopService = func() {
		cancel()
		require.NoError(s, <-ended)
	}
	s.await("the service listens", func() bool { return listens("127.0.0.1:8080") })
}

func listens(address string) bool {
	conn, err := net.Dial("tcp", address)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func (s *site) await(what string, holds func() bool) {
	s.Helper()
	for began := time.Now(); !holds(); time.Sleep(500 * time.Millisecond) {
		require.Less(s, time.Since(began), patience, "waiting until %s", what)
	}
	s.Log(time.Now().Format(time.TimeOnly), what)
}

// ask sends a request for the cluster, which has to succeed.
func (s *site) ask(method, path, body string) []byte {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, "http://127.0.0.1:8080/clusters/acme"+path, strings.NewReader(body))
	require.NoError(s, err)
	request.SetBasicAuth("", testPassword)
	request.Close = true // the service may restart
	response, err := http.DefaultClient.Do(request)
	require.NoError(s, err)
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	require.NoError(s, err)
	require.Less(s, response.StatusCode, 300, "%s %s: %s", method, path, answer)
	return answer
}

func (s *site) summary() (summary Summary) {
	s.Helper()
	require.NoError(s, json.Unmarshal(s.ask("GET", "", ""), &summary))
	return summary
}

func (s *site) put(version string, workers int) {
	s.Helper()
	s.ask("PUT", "", fmt.Sprintf(`{"version": %q, "pools": {"pool": %d}}`, version, workers))
}

func (s *site) awaitReady() {
	s.Helper()
	var last string
	s.await("the cluster is ready", func() bool {
		now := s.summary().Condition
		if now.Message != last {
			s.Logf("%s %s, %s: %s", time.Now().Format(time.TimeOnly), now.State, now.Reason, now.Message)
		}
		last = now.Message
		return now.State == condition.Ready
	})
}

func (s *site) create(version string, workers int) {
	s.Helper()
	s.put(version, workers)
	s.awaitReady()
	config, err := clientcmd.RESTConfigFromKubeConfig(s.ask("GET", "/kubeconfig", ""))
	require.NoError(s, err)
	config.QPS, config.Timeout = -1, 2*time.Minute
	s.kube, err = kubernetes.NewForConfig(config)
	require.NoError(s, err)
}

// delete checks that nothing of the cluster is left.
func (s *site) delete() {
	s.Helper()
	endpoint := strings.TrimPrefix(s.summary().Endpoint, "https://")
	s.ask("DELETE", "?wait", "")
	require.Empty(s, s.glob("machines/*"))
	require.Empty(s, s.glob("balancers/*"))
	s.await("the balancer has ended", func() bool { return !listens(endpoint) })
}

func (s *site) glob(pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(s.dir, pattern)) // it fails only for a malformed pattern
	return files
}

// machines returns the directory of each machine of a group by its name, which for a worker is that of its Node.
func (s *site) machines(group string) map[string]string {
	all := make(map[string]string)
	for _, dir := range s.glob("machines/*-" + group + "-*") {
		label := strings.SplitN(filepath.Base(dir), "-", 3) // the run, the attempt and the slot
		all[label[2]+"-"+label[1]] = dir
	}
	return all
}

// onMachine runs a line of bash with the functions of the scripts.
func (s *site) onMachine(dir, line string) string {
	s.Helper()
	cmd := exec.Command("bash", "-c", ". scripts/common.sh; "+line)
	cmd.Env = append(os.Environ(), "PHONEHOME="+dir+"/home", "KUBERNETES_VERSION="+newer, "SWACTOR_NODE=", "SWACTOR_ATTEMPT=")
	cmd.Stderr = s.Output()
	output, err := cmd.Output()
	require.NoError(s, err, line)
	return strings.TrimSpace(string(output))
}

func (s *site) showLogsOfFailure() {
	if !s.Failed() {
		return
	}
	for _, file := range s.glob("machines/*/home/log") {
		text, err := os.ReadFile(file)
		s.Logf("%s (%v) ends with:\n%s", file, err, text[max(0, len(text)-6000):])
	}
}

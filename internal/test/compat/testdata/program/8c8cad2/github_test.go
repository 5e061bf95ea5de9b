// This file starts examples/github on the directory of the release. A proxy of the test refuses
// every call of GitHub, so the service rents nothing. The check agents/shim covers its machines.

package compat

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

func TestGitHub(t *testing.T) {
	runGitHub(t, *oldExample).save(t)
	must(t, os.Rename("github-runners/machines", "machines-of-the-release")) // to see that the next build makes it
	runGitHub(t, *newExample).keepSaved(t)
}

// runGitHub runs the example with its default directory, and returns what it answers and leaves.
func runGitHub(t *testing.T, program string) facts {
	var calls atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer proxy.Close()
	free, err := net.Listen("tcp", "127.0.0.1:0") // the example does not print its port
	must(t, err)
	address := free.Addr().String()
	must(t, free.Close())
	service := exec.CommandContext(t.Context(), program, "-org", "acme", "-repos", "app,site", "-labels", "self-hosted,big", "-listen", address, "true")
	service.Env = []string{"PATH=" + os.Getenv("PATH"), "HTTPS_PROXY=" + proxy.URL, "GITHUB_TOKEN=test", "WEBHOOK_SECRET=hook", "PHONEHOME_SECRET=" + accountSecret}
	service.Stderr = os.Stderr
	must(t, service.Start())

	f := facts{}
	ping := func(secret string) bool {
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte("{}"))
		request, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+address+"/webhook", strings.NewReader("{}"))
		must(t, err)
		request.Header.Set("X-GitHub-Event", "ping")
		request.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
		answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			return false
		}
		f[fmt.Sprint("POST /webhook with the secret ", secret, " ", answer.StatusCode)] = true
		return answer.Body.Close() == nil
	}
	await(t, "the service serves", func() bool { return ping("hook") && ping("wrong") && calls.Load() > 0 })
	var shape p.ClusterShape
	await(t, "its store has a group", func() bool { shape = storedShape(t); return len(shape.Groups) > 0 })
	must(t, service.Process.Signal(syscall.SIGTERM))
	if err := service.Wait(); err != nil && service.ProcessState.ExitCode() != 1 { // it reports that GitHub was away
		t.Fatal(err)
	}

	files, err := filepath.Glob("github-runners/*")
	must(t, err)
	for _, file := range files {
		f["file "+file] = true
	}
	// Another group beside that of the release would mean that the first has lost its scaler.
	var groups []p.NodeGroupID
	for _, group := range storedShape(t).Groups {
		groups = append(groups, group.GroupID)
	}
	f[fmt.Sprint("groups ", groups)] = true
	f["run "+string(shape.RunID)] = true
	return f
}

// storedShape reads a copy of the store. It names no run, because since 19ca36e9 each directory draws its own.
func storedShape(t *testing.T) p.ClusterShape {
	store, err := boltstore.Open(copyOf(t, "github-runners") + "/store.db")
	must(t, err)
	controller, err := p.NewController(p.ControllerConfig{Store: store, Backend: newCloud()})
	must(t, err)
	shape := controller.Shape()
	_, err = controller.Close(context.Background())
	must(t, errors.Join(err, store.Close()))
	return shape
}

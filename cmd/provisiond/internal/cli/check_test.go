//go:build linux

package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// checkText returns what check prints for the rest of a file, and its error.
func checkText(t *testing.T, rest string) (string, error) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "token"), []byte("good"), 0o600))
	in := &invocation{path: filepath.Join(dir, localFile)}
	require.NoError(t, os.WriteFile(in.path, []byte("run: lab\nhome: {url: \"https://fleet.invalid\"}\n"+rest), 0o600))
	var out strings.Builder
	in.out = &out
	err := check(t.Context(), in)
	return out.String(), err
}

func TestCheckDoesNotBlameTheTokenForAServerThatIsDown(t *testing.T) {
	gitea := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer gitea.Close()
	out, err := checkText(t, fmt.Sprintf(fleettest.GiteaGroup, gitea.URL))
	assert.Error(t, err)
	assert.Contains(t, out, "that the server is up")
	assert.NotContains(t, out, "its token")
}

func TestMachinesOfTheRunOnlyWarnOnAnotherHost(t *testing.T) {
	key := provisioning.ExternalKey{Run: "lab", Node: "worker-0", Attempt: 1}
	out, err := checkText(t, fmt.Sprintf("groups: {}\nproviders: {own: {command: {program: [sh, -c, %q]}}}\n",
		fmt.Sprintf(`echo '[{"id": "vm-1", "label": %q}]'`, key.Label())))
	assert.NoError(t, err)
	assert.Regexp(t, "WARN .*1 machine is billed for this run that the store lacks", out)
}

func TestCheckReadsTheQueueOfGitHub(t *testing.T) {
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const job = `{"id": %d, "run_id": 1, "status": "queued", "labels": ["linux"]}`
		switch route := strings.TrimPrefix(r.URL.Path, "/api/v3"); {
		case route == "/orgs/acme/actions/runners":
			fmt.Fprint(w, `{"runners": []}`)
		case route == "/repos/acme/app/actions/runs/1/jobs":
			fmt.Fprintf(w, `{"jobs": [`+job+","+job+","+job+"]}", 1, 2, 3)
		case route == "/repos/acme/app/actions/runs" && r.FormValue("status") == "queued":
			fmt.Fprint(w, `{"workflow_runs": [{"id": 1, "status": "queued"}]}`)
		case route == "/repos/acme/app/actions/runs":
			fmt.Fprint(w, `{"workflow_runs": []}`)
		case route == "/repos/acme/down/actions/runs":
			w.WriteHeader(http.StatusBadGateway)
		default:
			http.Error(w, `{"message": "Not Found"}`, http.StatusNotFound)
		}
	}))
	defer hub.Close()
	for repository, want := range map[string]string{
		"app":  "(?s)waiting jobs: 3\nNOTE  hub: .*not tried.*All is well",
		"ap":   "FAIL  the job system hub\n.*acme/ap; check its name",
		"down": "WARN .*the number of waiting jobs is unknown.*502",
	} {
		out, err := checkText(t, fmt.Sprintf(`providers: {here: {local: {}}}
systems: {hub: {github: {url: %q, scope: acme, repositories: [%s], tokenFile: token}}}
groups: {ci: {jobs: {labels: [linux], max: 9}}}
`, hub.URL, repository))
		assert.Regexp(t, want, out)
		assert.Equal(t, repository == "ap", err != nil, "%s: %v", repository, err)
		assert.Equal(t, repository == "app", strings.Contains(out, "All is well"), out)
		assert.NotContains(t, out, "waiting jobs: 0")
	}
}

func TestCheckLooksEachAMIUp(t *testing.T) {
	fleettest.UseEC2(t)
	for image, want := range map[string]string{
		"ami-0a1b2c3d": "(?s)ok    the image ami-0a1b2c3d at aws: it exists.*All is well",
		"ami-0f0f0f0f": `FAIL  the image ami-0f0f0f0f at aws\n.*yaml:6: groups.w.capacity.alternatives\[1\].shape.image: .*InvalidAMIID.NotFound`,
		"ami-0e0e0e0e": "WARN .*shape.image: cannot be looked up",
	} {
		out, err := checkText(t, fleettest.WithSecondImage(image))
		assert.Regexp(t, want, out)
		assert.Equal(t, image == "ami-0f0f0f0f", err != nil, "%s: %v", image, err)
	}
}

func TestCheckWarnsOfAQueueWithNeitherAProbeNorAList(t *testing.T) {
	for _, c := range []struct {
		answer, keys string
		warns        bool
	}{
		{answer: "7", warns: true},
		{answer: "7", keys: "probe: pgrep work"},
		{answer: "7", keys: "singleUse: true"},
		{answer: `{"waiting": 7, "agents": {}}`},
	} {
		text := fmt.Sprintf("providers: {here: {local: {}}}\nsystems: {q: {command: {survey: [echo, '%s']}}}\n"+
			"groups: {w: {command: [work], jobs: {max: 1, %s}}}\n", c.answer, c.keys)
		out, err := checkText(t, text)
		assert.NoError(t, err)
		assert.Contains(t, out, "waiting jobs: 7")
		assert.Equal(t, c.warns, regexp.MustCompile("WARN .*groups.w.jobs: has no probe").MatchString(out), "%+v: %s", c, out)
	}
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// guardedServer answers as an empty account to one token. It is down while that is empty.
type guardedServer struct {
	url   string
	token atomic.Value
}

func newGuardedServer(t *testing.T) *guardedServer {
	g := &guardedServer{}
	g.token.Store("good")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch token := g.token.Load().(string); {
		case token == "":
			w.WriteHeader(http.StatusInternalServerError)
		case !strings.HasSuffix(r.Header.Get("Authorization"), " "+token):
			http.Error(w, "{}", http.StatusUnauthorized)
		default:
			answerAsEmptyAccount(w, r)
		}
	}))
	t.Cleanup(server.Close)
	g.url = server.URL
	return g
}

func TestAReloadDoesNotSwapAWorkingTokenForARefusedOne(t *testing.T) {
	const ci = "providers: {here: {local: {}}}\ngroups: {ci: {jobs: {labels: [linux], max: 2}}}\n"
	for name, text := range map[string]string{
		"gitea":   ci + "systems: {git: {gitea: {url: %q, scope: acme, tokenFile: token}}}\n",
		"github":  ci + "systems: {git: {github: {url: %q, scope: acme/app, tokenFile: token}}}\n",
		"hetzner": "groups: {}\nproviders: {hz: {hetzner: {url: %q, tokenFile: token}}}\n", // it does not mark a refusal
	} {
		t.Run(name, func(t *testing.T) {
			s, server := newSite(t), newGuardedServer(t)
			s.put("token", "good")
			s.write(fmt.Sprintf(text, server.url))
			s.start()
			assert.Contains(t, s.run("check"), "All is well")

			s.put("token", "mistyped")
			for _, command := range []string{"check", "plan", "reload"} {
				assert.Regexp(t, `yaml:\d: .*401`, s.refuses(command), command)
			}
			s.awaitStatus("converged")

			// Each of these reloads makes nothing worse, and may carry a repair.
			server.token.Store("")
			assert.Regexp(t, "(?s)Warning: .*500.*in force", s.run("reload"), "the server is down")
			assert.NotContains(t, s.refuses("check"), "waiting jobs: 0")
			server.token.Store("rotated")
			assert.Regexp(t, "(?s)Warning: .*401.*in force", s.run("reload"), "it refuses the old token too")
			s.put("token", "rotated")
			assert.NotContains(t, s.run("reload"), "Warning")
		})
	}
}

const giteaGroup = `providers: {here: {local: {}}}
groups: {ci: {jobs: {labels: [linux], max: 2}}}
systems: {git: {gitea: {url: %q, scope: acme, tokenFile: token}}}
`

func TestAGiteaTokenMustBeAbleToRegisterRunners(t *testing.T) {
	gitea := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			assert.Equal(t, "/api/v1/orgs/acme/actions/runners/registration-token", r.URL.Path)
			w.WriteHeader(map[string]int{"token writes": 200, "token reads": 403, "token unlucky": 502}[r.Header.Get("Authorization")])
		}
		answerAsEmptyAccount(w, r)
	}))
	t.Cleanup(gitea.Close)
	s := newSite(t)
	s.put("token", "writes")
	s.write(fmt.Sprintf(giteaGroup, gitea.URL))
	s.start()
	assert.Contains(t, s.run("check"), "All is well")
	s.put("token", "reads")
	for _, command := range []string{"check", "plan", "reload"} {
		assert.Regexp(t, "403.*write:organization", s.refuses(command), command)
	}
	s.put("token", "unlucky")
	assert.Regexp(t, "(?s)Warning: .*502.*in force", s.run("reload"))
}

func TestCheckDoesNotBlameTheTokenForAServerThatIsDown(t *testing.T) {
	gitea := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer gitea.Close()
	out, err := checkText(t, fmt.Sprintf(giteaGroup, gitea.URL))
	assert.Error(t, err)
	assert.Contains(t, out, "that the server is up")
	assert.NotContains(t, out, "its token")
}

func TestAReloadAddsAServerThatIsDownButNoneThatRefuses(t *testing.T) {
	s, server := newSite(t), newGuardedServer(t)
	s.write("groups: {}\n")
	s.start()
	s.put("token", "mistyped")
	s.write(fmt.Sprintf("providers: {here: {local: {}}}\ngroups: {ci: {jobs: {labels: [linux], max: 2}}}\n"+
		"systems: {git: {gitea: {url: %q, scope: acme, tokenFile: token}}}\n", server.url))
	assert.Contains(t, s.refuses("reload"), "401")
	server.token.Store("")
	assert.Contains(t, s.run("reload"), "Warning")
}

func TestEachCommandShowsAWarningAndNoneRefusesTheFile(t *testing.T) {
	s := newSite(t)
	s.write(`maxSpendPerHour: 0
providers: {here: {local: {}}}
groups:
  w: {count: 0, command: [sleep, "99"], env: {PATH: "$PATH:/opt/bin"}}
`)
	const both = `(?s)yaml:4: maxSpendPerHour: is 0, which means no cap.*yaml:7: groups.w.env.PATH: has a variable`
	out := s.run("check")
	assert.Regexp(t, both, out)
	assert.NotContains(t, out, "All is well")
	assert.Regexp(t, both+".*-strict allows none", s.refuses("check", "-strict"))
	assert.Regexp(t, both+".*-strict allows none", s.refuses("check", "-strict", "-rent", "w"))
	s.start()
	for _, command := range []string{"plan", "reload", "status"} {
		assert.Regexp(t, both, s.run(command), command)
	}
	assert.Regexp(t, both, s.log())

	s.write("groups: {}\n")
	assert.Contains(t, s.run("check", "-strict"), "All is well")
	s.run("reload")
	assert.NotContains(t, s.run("status"), "maxSpendPerHour")
}

// contentOf returns the files of the state directory, without those of the machines, which go on writing.
func (s *site) contentOf() map[string]string {
	content := make(map[string]string)
	require.NoError(s.t, filepath.WalkDir(s.path("provisiond.state"), func(path string, entry fs.DirEntry, err error) error {
		if content[path] = ""; err == nil && entry.Type().IsRegular() {
			content[path] = textOfExample(s.t, path)
		} else if filepath.Base(filepath.Dir(path)) == machinesName {
			return fs.SkipDir
		}
		return err
	}))
	return content
}

func TestCheckAndPlanGoByTheStateOfAStoppedService(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	assert.Regexp(t, "(?s)worker is a new group.*2 to insert.*does not run", s.refuses("plan"))
	assert.NoDirExists(t, s.path("provisiond.state"))
	s.start()
	s.awaitMachines(2)
	assert.Regexp(t, "(?s)2 machines are listed.*2 machines are on record.*All is well", s.run("check"))
	s.kill()
	s.remove("provisiond.state/" + passwordName)
	before := s.contentOf()

	s.edit("count: 2", "provider: here, count: 3")
	s.edit("  here:", "  there: {local: {}}\n  here:")
	assert.Regexp(t, "(?s)2 machines are on record.*1 to insert, 0 to replace.*does not run", s.refuses("plan"))
	assert.Contains(t, s.run("check"), "All is well")
	assert.Equal(t, before, s.contentOf())

	s.edit("here: {local: {}}\ngroups", "here: {command: {program: [/bin/false]}}\ngroups")
	for _, command := range []string{"check", "plan", "run"} {
		assert.Contains(t, s.refuses(command), "providers.here: has machines at", command)
	}

	s.write(twoWorkers)
	require.NoError(t, os.Rename(s.path("provisiond.state/"+identityName), s.path("identity")))
	assert.Contains(t, s.refuses("check"), "the identity is missing while machines are billed")
	require.NoError(t, os.Rename(s.path("identity"), s.path("provisiond.state/"+identityName)))

	s.edit(s.home+`"`, s.home+`/moved"`)
	moved := "home.url: has changed, and 2 machines are still reporting to https://" + s.home
	assert.Regexp(t, "WARN .*"+moved, s.run("check"))
	s.start()
	s.await("the log has the move", func() bool { return strings.Contains(s.log(), moved) })
}

// A pipeline has the file and its secrets, and so it reads the database. But the state directory is on the service's host.
func TestCheckWithoutAStateDirectoryOnlyWarnsOfTheIdentity(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	s.start()
	s.awaitMachines(2)
	s.kill()
	file, err := readFile(s.path(localFile))
	require.NoError(t, err)
	database, err := readStore(t.Context(), file)
	require.NoError(t, err)
	checkout := filepath.Join(t.TempDir(), "provisiond.state")

	_, found, err := examineApart(t.Context(), file, checkout, database)
	require.NoError(t, err)
	var out strings.Builder
	require.NoError(t, report(&out, found, false))
	assert.Contains(t, out.String(), "WARN  there is no state directory")
	assert.NotContains(t, out.String(), "teardown")
	assert.NoDirExists(t, checkout)

	starting := newDaemon(file)
	starting.identityDir = checkout
	_, err = starting.prepareToStart(t.Context(), file, database, nil)
	assert.ErrorContains(t, err, "the identity is missing while machines are billed", "no machine could report to a service there")
}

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

// useEC2 points the provider at a region that has the image ami-0a1b2c3d, and does not answer for ami-0e0e0e0e.
func useEC2(t *testing.T) {
	region := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("ImageId.1") {
		case "", "ami-0a1b2c3d":
			answerAsEmptyAccount(w, r)
		case "ami-0e0e0e0e":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			http.Error(w, "<Response><Errors><Error><Code>InvalidAMIID.NotFound</Code></Error></Errors></Response>", http.StatusBadRequest)
		}
	}))
	t.Cleanup(region.Close)
	for name, value := range map[string]string{"AWS_ENDPOINT_URL_EC2": region.URL, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_PROFILE": ""} {
		t.Setenv(name, value)
	}
}

func withSecondImage(image string) string {
	return `providers: {aws: {ec2: {region: eu-west-1}}}
groups:
  w: {count: 1, command: [a], shape: {image: ami-0a1b2c3d, instanceType: m7i.large},
      capacity: {alternatives: [{name: a}, {name: b, shape: {zone: eu-west-1b, image: ` + image + `}}]}}
`
}

func TestCheckLooksEachAMIUp(t *testing.T) {
	useEC2(t)
	for image, want := range map[string]string{
		"ami-0a1b2c3d": "(?s)ok    the image ami-0a1b2c3d at aws: it exists.*All is well",
		"ami-0f0f0f0f": `FAIL  the image ami-0f0f0f0f at aws\n.*yaml:6: groups.w.capacity.alternatives\[1\].shape.image: .*InvalidAMIID.NotFound`,
		"ami-0e0e0e0e": "WARN .*shape.image: cannot be looked up",
	} {
		out, err := checkText(t, withSecondImage(image))
		assert.Regexp(t, want, out)
		assert.Equal(t, image == "ami-0f0f0f0f", err != nil, "%s: %v", image, err)
	}
}

func TestAReloadRefusesOnlyAMissingAMIThatIsNew(t *testing.T) {
	useEC2(t)
	open := func(image string) *fleet {
		file, err := config.Parse([]byte("run: lab\nhome: {url: \"https://fleet.invalid\"}\n"+withSecondImage(image)), filepath.Join(t.TempDir(), localFile))
		require.NoError(t, err)
		return openFleet(t, file, carried{})
	}
	next := open("ami-0f0f0f0f")
	found := askAll(t.Context(), next.probes(nil), patience)
	assert.ErrorContains(t, refusals(t.Context(), found, next, open("ami-0a1b2c3d")), "InvalidAMIID.NotFound")
	assert.NoError(t, refusals(t.Context(), found, next, open("ami-0f0f0f0f")))
}

func TestEachCommandSaysWhatSlurmThinksOfTheFile(t *testing.T) {
	const group = "providers: {here: {local: {}}}\nsystems: {cluster: {slurm: {}}}\ngroups: {cpu: {command: [a], jobs: {node: CPUs=2 RealMemory=7000, max: 4}}}\n"
	s := newSite(t)
	s.write(group)
	file, err := readFile(s.path(localFile))
	require.NoError(t, err)
	bin := standIns(t, file)
	script := strings.Replace(textOfExample(t, bin, "scontrol"), "TreeWidth", "SelectType = select/linear\nTreeWidth", 1)
	require.NoError(t, os.WriteFile(filepath.Join(bin, "scontrol"), []byte(script), 0o700))
	s.env = []string{"PATH=" + bin}

	const whole = "groups.cpu.jobs: Slurm gives each job a whole node"
	out := s.run("check")
	assert.Contains(t, out, whole)
	assert.NotContains(t, out, "All is well")
	s.start()
	s.await("the log has the warning", func() bool { return strings.Contains(s.log(), whole) })
	assert.Contains(t, s.run("reload"), whole)
	s.edit("max: 4", "max: 5")
	assert.Contains(t, s.refuses("reload"), "NodeName=cpu[0-4]")
}

func TestCheckNamesTheKeysThatNumberTheNodes(t *testing.T) {
	s := newSite(t)
	s.write("providers: {here: {local: {}}}\nsystems: {cluster: {slurm: {}}}\ngroups: {cpu: {command: [a], jobs: {node: CPUs=1, max: 3, firstNumber: 1, digits: 3}}}\n")
	file, err := readFile(s.path(localFile))
	require.NoError(t, err)
	s.env = []string{"PATH=" + standIns(t, file)}
	s.edit(", firstNumber: 1, digits: 3", "")
	assert.Contains(t, s.refuses("check"), "to begin at cpu001, set firstNumber to 1 and digits to 3")
}

func TestAProbeThatHangsIsNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		found := askAll(t.Context(), []probe{
			{subject: "deaf", ask: func(context.Context) []finding { <-release; return nil }},
			{subject: "slow", ask: func(ctx context.Context) []finding {
				<-ctx.Done()
				return []finding{failure("slow", errors.New("killed"))}
			}},
		}, time.Minute)
		assert.ErrorIs(t, failureOf(found, "deaf"), errNoAnswer)
		assert.ErrorIs(t, failureOf(found, "slow"), errNoAnswer)
	})
}

func TestATrialSaysEachMinuteWhatItWaitsFor(t *testing.T) {
	file := parseGroups(t, "g: {count: 1, command: [a]}")
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		trial := &trial{daemon: &daemon{}, group: file.Groups[0], out: &out, began: time.Now(), saidAt: time.Now()}
		wait := func(d time.Duration) string {
			out.Reset()
			for end := time.Now().Add(d); time.Now().Before(end); trial.hint(&term{fleet: &fleet{file: file}}) {
				time.Sleep(time.Second)
			}
			return out.String()
		}
		assert.Empty(t, wait(59*time.Second))
		assert.Contains(t, wait(time.Second), "has not made the machine yet")
		trial.rentedAt, trial.address = time.Now(), "10.0.1.4"
		trial.arrivals.Store(3)
		assert.Equal(t, 2, strings.Count(wait(2*time.Minute), "The machine is at 10.0.1.4. Connections that have arrived at 127.0.0.1:8443: 3."))
		trial.booted = true
		assert.Contains(t, wait(time.Minute), "its agent is not online yet")
	})
}

func TestATrialOfRootLeavesItsFilesToTheUserOfTheService(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	const user = 4711
	s := newSite(t)
	s.write(twoWorkers)
	state := s.path("provisiond.state")
	require.NoError(t, errors.Join(os.Mkdir(state, 0o700), os.Chown(state, user, user)))
	s.run("check", "-rent", "worker")
	require.DirExists(t, filepath.Join(state, "machines/here"))
	for path := range s.contentOf() {
		info, err := os.Stat(path)
		require.NoError(t, err)
		assert.EqualValues(t, user, info.Sys().(*syscall.Stat_t).Uid, path)
	}
}

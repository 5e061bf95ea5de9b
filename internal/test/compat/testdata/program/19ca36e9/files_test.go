// This file checks that the files provisiond-*.yaml are still accepted, and keep their meaning. The release serves
// each one, and the checkout then starts on its directory. So the checkout parses the file and the stored copy.

package compat

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"embed"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
)

//go:embed provisiond-*.yaml
var serviceFiles embed.FS

func serviceFile(t *testing.T, name string) string {
	text, err := serviceFiles.ReadFile("provisiond-" + name + ".yaml")
	must(t, err)
	return string(text)
}

func TestFiles(t *testing.T) {
	for name, prepare := range map[string]func(*site){
		"every-key": func(s *site) { s.state = s.dir + "/var/state"; s.writeSecrets() },
		"defaults": func(s *site) { // as under systemd
			s.state = s.dir + "/of-systemd"
			s.env = append(s.env, "STATE_DIRECTORY="+s.state+":"+s.dir+"/second", "CREDENTIALS_DIRECTORY="+s.dir+"/credentials")
			s.write("credentials/token", "secret")
		},
		"unusual": func(s *site) { s.write("token", "\ufeffsecret\r\n") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			prepare(s)
			s.configure(serviceFile(t, name))
			released := s.meaning(*oldService)
			s.meaning(*newService).expectAs(t, released)
		})
	}
	t.Run("large-providers", func(t *testing.T) { testLargeProviders(t, "large-providers") })
	t.Run("routing", testRouting)
}

// fileMeaning is what a service has made of its file.
type fileMeaning struct {
	Shape p.ClusterShape // has the order of the groups
	Sized []any          // has the time that each group gives its jobs
	Sizes []groupSize

	DrainLimits map[string]any `json:",omitempty"` // those of the fixed groups
}

func (m fileMeaning) expectAs(t *testing.T, released fileMeaning) {
	m.takeStartScripts(t, released)
	same(t, "", plain(t, released), plain(t, m))
	for i, g := range m.Shape.Groups { // same allows more keys, but a further variable replaces the machines
		if !reflect.DeepEqual(g.Boot, released.Shape.Groups[i].Boot) {
			t.Errorf("the group %s gets another BootSpec, so its machines are replaced", g.GroupID)
		}
	}
}

// meaning runs a service until its store has the groups of the file. The store can only be read after a kill, which may come
// before the service has written it, so this may take several starts.
func (s *site) meaning(program string) (m fileMeaning) {
	file := string(read(s.t, s.dir+"/provisiond.yaml"))
	scaled := strings.Count(file, "jobs:")
	kept := len(regexp.MustCompile(`(membership: gang|task:|sidecar: true).*`).FindAllString(file, -1)) // a keeper sizes these
	s.await("the store of "+buildOf(program)+" has the groups", func() bool {
		s.start(program)
		sizes := s.awaitScalers(program, scaled)
		s.stop(syscall.SIGKILL)
		m = s.storedMeaning()
		m.Sizes = sizes
		return len(m.Shape.Groups) > scaled && len(m.Sized) == scaled+kept
	})
	m.Shape.Generation = 0
	for _, size := range m.Sizes { // its scaler chooses these
		g := m.Shape.Group(p.NodeGroupID(size.Group))
		g.Count, g.Except = 0, nil
	}
	return m
}

// awaitScalers waits until the status has so many groups with jobs, and returns their sizes by name.
func (s *site) awaitScalers(program string, count int) (sizes []groupSize) {
	s.await("the status has the groups with jobs", func() bool {
		sizes = s.ask(program).Cluster.Pools
		return len(sizes) == count
	})
	slices.SortFunc(sizes, func(a, b groupSize) int { return strings.Compare(a.Group, b.Group) })
	return sizes
}

// storedMeaning reads the shape in the store of a service that is stopped.
func (s *site) storedMeaning() (m fileMeaning) {
	s.assert(s.has(strings.TrimPrefix(s.state, s.dir)+"/store.db"), "the state directory is "+s.state)
	store, err := boltstore.Open(s.state + "/store.db")
	must(s.t, err)
	defer store.Close()
	for _, record := range recordsOf(s.t, store) {
		if record.Key == "shape" {
			must(s.t, json.NewDecoder(bytes.NewReader(record.Value)).Decode(&m)) // a checksum follows
		}
	}
	return m
}

// takeStartScripts puts the start scripts and probes of the release in the place of the library's present ones,
// because the check agents/scripts says whether those may differ. The groups that have one are named after their
// job system, as in gitea-1.
func (m fileMeaning) takeStartScripts(t *testing.T, released fileMeaning) {
	for _, was := range released.Shape.Groups {
		system, _, _ := strings.Cut(string(was.GroupID), "-")
		script, hasOne := startScripts[system]
		is := m.Shape.Group(was.GroupID)
		if is == nil {
			t.Fatalf("the group %s is gone", was.GroupID)
		}
		if hasOne && slices.Equal(is.Boot.Args, script.Args) {
			is.Boot.Args = was.Boot.Args
		}
		for name, value := range script.Env {
			if earlier, had := was.Boot.Env[name]; is.Boot.Env[name] == value && had {
				is.Boot.Env[name] = earlier
			} else if name == agents.ProbeVariable && !had {
				delete(is.Boot.Env, name)
			}
		}
	}
}

// writeSecrets makes the files that provisiond-every-key.yaml names.
func (s *site) writeSecrets() {
	_, server, err := phonehome.OpenIdentity(s.t.TempDir(), "https://fleet.invalid", false)
	must(s.t, err)
	key, err := x509.MarshalPKCS8PrivateKey(server.Certificates[0].PrivateKey)
	must(s.t, err)
	appKey, err := rsa.GenerateKey(rand.Reader, 2048)
	must(s.t, err)
	for name, block := range map[string]*pem.Block{
		"tls/cert.pem": {Type: "CERTIFICATE", Bytes: server.Certificates[0].Certificate[0]},
		"tls/key.pem":  {Type: "PRIVATE KEY", Bytes: key},
		"app.pem":      {Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(appKey)},
	} {
		s.write(name, string(pem.EncodeToMemory(block)))
	}
	s.write("token", "secret\n")
	s.write("setup.sh", "#!/bin/sh\ntrue\n")
	s.write("cloud.yaml", "#cloud-config\npackages: [git]\n")
	s.write("rent.sh", "#!/bin/sh\necho '[]'\n")
}

// testRouting checks that a job rents from the first group of the file that fits, and not from the first by name.
//
// It runs only the checkout. In some releases, a job that is waiting at the start goes to whichever group is set up first,
// and nobody can repair a release. For the same reason, the job comes once both groups are there.
func testRouting(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	gitea := newForge(s)
	s.write("token", "gitea")
	s.configure(strings.Replace(serviceFile(t, "routing"), "@gitea", gitea.url, 1))
	s.start(*newService)
	s.awaitScalers(*newService, 2)
	gitea.submit("a", "linux")
	s.await("the job rents a machine", func() bool { return s.ask(*newService).Cluster.Status.Billed > 0 })
	slots := s.ask(*newService).Slots
	s.assert(!slices.ContainsFunc(slots, func(slot slotStatus) bool { return slot.Group != "small" }), "only the first group rents")
}

// testLargeProviders checks the keys of the providers that need the tag "all", without building their SDKs. Every
// build parses those keys, and names the path of each wrong one. The file has one wrong key, so nothing is opened.
func testLargeProviders(t *testing.T, file string) {
	s := newSite(t)
	s.configure(serviceFile(t, file))
	out := s.expect(1, *newService, "check")
	refused := slices.Compact(regexp.MustCompile(`providers\.\w+\.\w+\.\w+`).FindAllString(out, -1))
	if fmt.Sprint(refused) != "[providers.wrong.gce.noSuchKey]" {
		t.Errorf("the checkout refuses the keys %v:\n%s", refused, out)
	}
}

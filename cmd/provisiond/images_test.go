//go:build linux

package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// imageAccount is an EC2 in which every name matches the AMI ami-REGION-VERSION. Its machines stay pending, so
// they need no drain.
type imageAccount struct {
	mu      sync.Mutex
	version int               // 0 makes look-ups by name fail
	rented  int               // how many creates it has had
	running map[string]string // images by the ID of their machine
}

var signedRegion = regexp.MustCompile(`/([\w-]+)/ec2/`)

func (a *imageAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	const instance = "<instancesSet><item><instanceId>%s</instanceId><instanceState><name>pending</name></instanceState></item></instancesSet>"
	action, id, content := r.FormValue("Action"), r.FormValue("InstanceId.1"), ""
	if r.FormValue("Filter.1.Name") == "client-token" { // a kill has interrupted the create
		id = "i-" + r.FormValue("Filter.1.Value.1")
	}
	switch {
	case r.Form.Has("Owner.1") && a.version == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case action == "DescribeImages" && r.FormValue("Filter.1.Value.1") != "misspelled":
		content = fmt.Sprintf("<imagesSet><item><imageId>ami-%s-%d</imageId></item></imagesSet>", signedRegion.FindStringSubmatch(r.Header.Get("Authorization"))[1], a.version)
	case action == "RunInstances":
		if id = "i-" + r.FormValue("ClientToken"); a.running[id] == "" {
			a.rented++
		}
		a.running[id], content = r.FormValue("ImageId"), fmt.Sprintf(instance, id)
	case action == "DescribeInstances" && a.running[id] != "":
		content = fmt.Sprintf("<reservationSet><item>"+instance+"</item></reservationSet>", id)
	case action == "TerminateInstances":
		delete(a.running, id)
	}
	fmt.Fprintf(w, "<%sResponse>%s</%[1]sResponse>", action, content)
}

func (a *imageAccount) publish(version int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.version = version
}

// await waits for machines with exactly these images, and checks how many were ever rented.
func (a *imageAccount) await(s *site, rented int, images ...string) {
	s.t.Helper()
	var got int
	s.await(fmt.Sprint("the machines have ", images), func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		got = a.rented
		return slices.Equal(images, slices.Sorted(maps.Values(a.running)))
	})
	require.Equal(s.t, rented, got)
}

// awsAt returns the variables that send all calls for AWS to a test server.
func awsAt(url string) []string {
	return []string{"AWS_ENDPOINT_URL_EC2=" + url, "AWS_ENDPOINT_URL_SSM=" + url, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
}

// siteWithImages has one group with these further keys, and the providers eu and us.
func siteWithImages(t *testing.T, keys string) (*site, *imageAccount) {
	s, account := newSite(t), &imageAccount{version: 1, running: make(map[string]string)}
	server := httptest.NewServer(account)
	t.Cleanup(server.Close)
	s.env = awsAt(server.URL)
	s.write("providers: {eu: {ec2: {region: eu-west-1}}, us: {ec2: {region: us-east-1}}}\ngroups:\n  w: {provider: eu, command: [a], " + keys + "}\n")
	s.edit(`url: "https://`, `url: "https://fleet.invalid", listen: "`)
	return s, account
}

const oneByName = "count: 1, shape: {image: self/ci-*, instanceType: t3.micro}"

func TestANewImageIsARollout(t *testing.T) {
	s, account := siteWithImages(t, strings.Replace(oneByName, "self/ci-*", "ami-eu-west-1-1", 1))
	s.start()
	account.await(s, 1, "ami-eu-west-1-1")
	s.edit("ami-eu-west-1-1", "self/ci-*")
	assert.Contains(t, s.run("reload"), "No machine that exists now is replaced")

	account.publish(2)
	assert.Contains(t, s.run("plan"), "changes from ami-eu-west-1-1 to ami-eu-west-1-2")
	account.await(s, 1, "ami-eu-west-1-1")
	s.run("reload")
	account.await(s, 2, "ami-eu-west-1-2")

	s.kill()
	account.publish(3)
	assert.NotContains(t, s.refuses("plan"), "ami-eu-west-1-3")
	s.start()
	require.Contains(t, s.run("plan"), "changes from ami-eu-west-1-2 to ami-eu-west-1-3", "a crash is no reason for a rollout")
	account.await(s, 2, "ami-eu-west-1-2")

	s.kill()
	s.edit("groups:", "groups: # edited")
	assert.Contains(t, s.run("check"), "the image ami-eu-west-1-3 at eu")
	s.start()
	account.await(s, 3, "ami-eu-west-1-3")

	s.edit("ci-*", "misspelled")
	assert.Contains(t, s.refuses("reload"), "yaml:6: groups.w.shape.image: ec2: no available AMI")
	s.kill()
	for _, command := range []string{"check", "run"} {
		assert.Contains(t, s.refuses(command), "no available AMI", command)
	}
	s.run("teardown", "-yes")
	account.await(s, 3)
}

func TestEachAlternativeGetsTheImageOfItsRegion(t *testing.T) {
	s, account := siteWithImages(t, "count: 2, shape: {image: self/ci-*, instanceType: t3.micro}, capacity: {spread: true, alternatives: [{name: a}, {name: b, provider: us}]}")
	s.start()
	account.await(s, 2, "ami-eu-west-1-1", "ami-us-east-1-1")
	s.edit("ci-*", "c*")
	assert.Contains(t, s.run("reload"), "No machine that exists now is replaced")
	account.publish(2)
	s.run("reload")
	account.await(s, 4, "ami-eu-west-1-2", "ami-us-east-1-2")

	account.publish(0) // a group that leaves needs no image
	s.edit("groups:\n", "groups: {}\n#")
	assert.NotContains(t, s.run("reload"), "looked up")
	account.await(s, 4)
}

func TestAnOutageKeepsTheStoredImage(t *testing.T) {
	s, account := siteWithImages(t, oneByName)
	s.start()
	account.await(s, 1, "ami-eu-west-1-1")
	s.kill()
	account.publish(0)
	s.edit("groups:", "groups: # edited")
	s.start()
	s.awaitStatus("stays ami-eu-west-1-1")
	assert.Regexp(t, "(?s)stays ami-eu-west-1-1.*The file has not changed", s.run("reload"))

	s.edit("ci-*", "other-*") // the store has no ID for this one
	assert.Contains(t, s.refuses("reload"), "cannot be looked up")
	s.kill()
	s.start()
	s.awaitStatus("the file is not applied, and the old one stays")
	account.await(s, 1, "ami-eu-west-1-1")
	account.publish(1)
	assert.Contains(t, s.run("status"), `stays until you run "provisiond reload"`)
	s.run("reload")
	assert.NotContains(t, s.run("status"), "not applied")

	s.kill()
	account.publish(0)
	s.edit("other-*", "third-*")
	assert.NotContains(t, s.run("teardown", "-force", "-yes"), "looked up")
	account.await(s, 1)
}

func TestAFailedFirstStartStoresNoRun(t *testing.T) {
	s, account := siteWithImages(t, strings.Replace(oneByName, "ci-*", "misspelled", 1))
	require.Contains(t, s.refuses("run"), "no available AMI")
	assert.Contains(t, s.refuses("status"), "lab: stopped. 0 machines")
	stored, err := takeSnapshot(t.Context(), boltstore.ReadOnly(s.path("provisiond.state/"+storeName)))
	require.NoError(t, err)
	assert.Empty(t, stored)

	s.edit("misspelled", "ci-*")
	s.start()
	account.await(s, 1, "ami-eu-west-1-1")
}

func TestATakeoverKeepsTheImageOfTheLeader(t *testing.T) {
	account := &imageAccount{version: 1}
	server := httptest.NewServer(account)
	t.Cleanup(server.Close)
	for _, variable := range awsAt(server.URL) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	// A file with ec2 cannot have its URL on loopback, so it needs the key listen.
	s := &site{t: t, dir: t.TempDir(), home: `fleet.invalid", listen: "` + freeAddress(t, "127.0.0.3"), page: freeAddress(t, "127.0.0.4")}
	leader, db := runOnFlakyDatabase(s)
	s.write("providers: {eu: {ec2: {region: eu-west-1}}}\ngroups: {w: {count: 0, command: [a], shape: {image: self/ci-*, instanceType: t3.micro}}}")
	require.NoError(t, leader.ask(t.Context(), reloadRequest, new(strings.Builder)))
	standby, edit := newStandby(t, s, db)
	account.publish(2)
	require.NoError(t, leader.ask(t.Context(), reloadRequest, new(strings.Builder)))

	for _, c := range []struct {
		name, from, to string
		version        int
	}{
		{"the same file, and a newer image", "ci-*", "ci-*", 3},
		{"another file in an outage", "[a]", "[b]", 0},
		{"another reference in an outage", "ci-*", "other-*", 0},
	} {
		account.publish(c.version)
		edit(c.from, c.to)
		next, err := standby.prepareToLead(t.Context(), db.view())
		require.NoError(t, err, c.name)
		next.close()
		assert.Equal(t, "ami-eu-west-1-2", next.shape("lab").Groups[0].Shape.Image, c.name)
	}
	assert.ErrorIs(t, standby.kept.finding.err, errUnresolved)
}

type hangingResolver struct{ imageChecker }

func (hangingResolver) ResolveImage(ctx context.Context, _ string) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

func TestLookUpsThatHangLeaveTimeToStart(t *testing.T) {
	text := "run: lab\nhome: {url: 'https://fleet.invalid'}\nproviders: {eu: {ec2: {region: eu-west-1}}}\ngroups:\n"
	for _, name := range "abcde" {
		text += fmt.Sprintf("  %c: {count: 1, command: [a], shape: {image: self/%[1]c, instanceType: t3.micro}}\n", name)
	}
	file, err := config.Parse([]byte(text), localFile)
	require.NoError(t, err)
	f := emptyFleet(file, nil)
	f.images["eu"] = hangingResolver{}
	known := f.imageKey(file.Groups[0].Offers()[0])
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), prepareTimeout)
		defer cancel()
		pinned := f.resolveImages(ctx, nil, pinnedImages{known: {ID: "ami-1"}})
		assert.NoError(t, ctx.Err())
		assert.Equal(t, "ami-1", pinned[known].ID)
		assert.ErrorIs(t, pinned.missing(), errUnresolved)
	})
}

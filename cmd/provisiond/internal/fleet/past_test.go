package fleet

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/scaling/registration"
	"github.com/swactor/provisioning/service"
)

func TestWhatAFileTakesOverFromEarlierOnes(t *testing.T) {
	for _, c := range []struct {
		why     string
		edits   []string
		carried string // the groups and providers
		refusal string // while there are machines
	}{
		{why: "a new image", edits: []string{"image: a", "image: c"}},
		{why: "a renamed system", edits: []string{"git:", "forge:", "system: git", "system: forge"}},
		{why: "a renamed group", edits: []string{"  ci:", "  linux:"}, carried: "ci"},
		{why: "a renamed provider", edits: []string{"aws:", "ireland:"}, carried: "aws"},
		{why: "other nodes", edits: []string{"cpu:", "big:"}, carried: "cpu"},
		{why: "the same nodes", edits: []string{"cpu:", "big:", "CPUs=8", "CPUs=8, prefix: cpu"}, refusal: "p.yaml:9: groups.big.jobs.prefix: names the nodes of the group cpu"},
		{why: "another region", edits: []string{"eu-west-1", "eu-north-1"}, refusal: "p.yaml:4: providers.aws: has machines at"},
		{why: "another scope", edits: []string{"acme", "other"}, refusal: "p.yaml:10: groups.ci: has machines for gitea"},
		{why: "another prefix", edits: []string{"CPUs=8", "CPUs=8, prefix: n"}, refusal: "groups.cpu: has machines for the nodes cpu*"},
		{why: "other numbers", edits: []string{"CPUs=8", "CPUs=8, firstNumber: 1"}, refusal: "groups.cpu: has machines for the nodes cpu*"},
		{why: "leading zeros", edits: []string{"CPUs=8", "CPUs=8, digits: 2"}, refusal: "groups.cpu: has machines for the nodes cpu*"},
		{why: "some of the same nodes", edits: []string{"cpu:", "big:", "CPUs=8", "CPUs=8, prefix: cpu, firstNumber: 1"}, refusal: "names the nodes of the group cpu"},
		{why: "a fixed count", edits: []string{"jobs: {system: git, labels: [linux], max: 5}", "count: 1, command: [x]"}, refusal: "groups.ci: has machines for gitea"},
	} {
		next := fleettest.Parse(t, c.edits...)
		p := &Past{files: []storedFile{{fleettest.Parse(t), filePrefix + "1"}}}
		got, err := p.carryOver(next)
		require.NoError(t, err, "%s, without machines", c.why)
		assert.Empty(t, got.files, c.why)

		p.inUse, p.providers = map[provisioning.NodeGroupID]bool{"cpu": true, "ci": true}, map[provisioning.ProviderKind]bool{"aws": true}
		got, err = p.carryOver(next)
		if c.refusal != "" {
			assert.ErrorContains(t, err, c.refusal, c.why)
			continue
		}
		require.NoError(t, err, c.why)
		names := ""
		for _, g := range got.groups {
			names += string(g.Spec.GroupID)
		}
		for _, provider := range got.providers {
			names += string(provider.Name)
		}
		assert.Equal(t, c.carried, names, c.why)
	}
}

// The second file lacks the provider, so only the first can say where its machines are.
func TestAFileIsKeptWhileItIsTheLastToDescribeAMachine(t *testing.T) {
	p := &Past{files: []storedFile{{fleettest.Parse(t, "aws:", "ireland:"), filePrefix + "0000000000000009"}, {fleettest.Parse(t), filePrefix + "0000000000000002"}},
		providers: map[provisioning.ProviderKind]bool{"aws": true}}
	_, err := p.carryOver(fleettest.Parse(t, "eu-west-1", "eu-north-1"))
	assert.ErrorContains(t, err, "eu-west-1")

	next := fleettest.Parse(t, "aws:", "third:")
	c, err := p.carryOver(next)
	require.NoError(t, err)
	add, remove, err := p.memos(next, []byte("the secret"), c)
	require.NoError(t, err)
	assert.Equal(t, []provisioning.Record{{Key: filePrefix + "0000000000000009"}}, remove)
	require.Len(t, add, 4)
	assert.Equal(t, []string{choicesMemo, formatMemo}, []string{add[2].Key, add[3].Key})
	assert.NotContains(t, string(add[0].Value), "the secret")
	assert.Equal(t, "provisiond/file/0000000000000010", add[1].Key)
	stored, err := unpack(add[1])
	require.NoError(t, err)
	assert.Equal(t, next.Text, stored)
}

// The service reloads to drop what is done. An earlier host is never done, so it would reload each minute.
func TestAnEarlierHostCausesNoReload(t *testing.T) {
	p := &Past{files: []storedFile{{fleettest.Parse(t), filePrefix + "1"}}, Billed: 1}
	file := fleettest.Parse(t, "10.0.0.5", "10.0.0.6")
	old, err := p.carryOver(file)
	require.NoError(t, err)
	require.Equal(t, []string{"10.0.0.5"}, old.hosts)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: noBackend{}, Store: provisioning.NoStore})
	require.NoError(t, err)
	assert.False(t, (&Sweeper{fleet: &Fleet{File: file, carried: old}, controller: c}).isDoneWithPast(time.Now()))
}

func TestAStoredFileGoesWithTheLastMachineThatNeedsIt(t *testing.T) {
	const plain = `run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {here: {local: {}}}
groups: {db: {count: 1, rollout: {surge: 1, haltAfter: 3}, command: [serve]}}`
	read := func(edits ...string) *config.File {
		file, err := config.Parse([]byte(strings.NewReplacer(edits...).Replace(plain)), "/etc/p.yaml")
		require.NoError(t, err)
		return file
	}
	withHealth := read("[serve]", "[serve], healthCommand: [check]")
	for why, files := range map[string]struct{ was, is *config.File }{
		"a group of a cluster has left": {was: withHealth, is: read("db:", "other:")},
		"the service has moved":         {was: read(), is: read("10.0.0.5", "10.0.0.6", "count: 1", "count: 0")},
	} {
		synctest.Test(t, func(t *testing.T) {
			backend := fakebackend.New(fakebackend.Config{JoinAfter: time.Second})
			go backend.Run(t.Context())
			c, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{
				Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: backend}}, Shape: files.was.Shape()}))
			require.NoError(t, err)
			go c.Run(t.Context())
			defer c.Close(context.Background())
			time.Sleep(time.Minute)
			store := func(file *config.File) carried {
				p, err := pastOf(c, file)
				require.NoError(t, err)
				old, err := p.carryOver(file)
				require.NoError(t, err)
				add, remove, err := p.memos(file, nil, old)
				require.NoError(t, err)
				require.NoError(t, c.SetMemos(t.Context(), append(add, remove...)...))
				return old
			}
			store(files.was)
			storedFiles := func() int {
				time.Sleep(time.Minute)
				store(files.is)
				stored, err := fileMemos(c)
				require.NoError(t, err)
				return len(stored)
			}
			assert.Equal(t, 2, storedFiles(), "%s, and the old machine still runs", why)

			require.NoError(t, c.UpdateDesired(t.Context(), files.is.Shape()))
			assert.Equal(t, 1, storedFiles(), why)
		})
	}
}

func TestAStoredFileOfALaterReleaseIsNoDamage(t *testing.T) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{})})
	require.NoError(t, err)
	go c.Run(t.Context())
	defer c.Close(context.Background())
	readWith := func(stored []byte) error {
		require.NoError(t, c.SetMemos(t.Context(), provisioning.Record{Key: filePrefix + "1", Value: stored}))
		_, err := pastOf(c, fleettest.Parse(t))
		return err
	}
	for _, later := range []string{"future: true", "version: 99"} {
		packed, err := pack([]byte(fleettest.MixedFile + later))
		require.NoError(t, err)
		err = readWith(packed)
		assert.ErrorIs(t, err, provisioning.ErrStoreVersion)
		assert.NotErrorIs(t, err, provisioning.ErrStoreCorrupt)
		assert.Regexp(t, "(?s)upgrade provisiond.*p.yaml:11: (future|version): ", err)
		assert.ErrorIs(t, readWith(packed[:len(packed)-1]), provisioning.ErrStoreCorrupt)
	}
}

// Its agents cannot be removed if their server is gone for good.
func TestAGroupThatHasLeftIsForgottenAnHourAfterItsMachines(t *testing.T) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{})})
	require.NoError(t, err)
	go c.Run(t.Context())
	defer c.Close(context.Background())
	require.NoError(t, c.SetMemos(t.Context(), provisioning.Record{Key: "agents/ci/a", Value: []byte("{}")}, provisioning.Record{Key: "agents/linux/a", Value: []byte("{}")}))
	running, now := &Sweeper{fleet: &Fleet{File: fleettest.Parse(t, "  ci:", "  linux:"), carried: carried{groups: fleettest.Parse(t).Groups[1:]}}, controller: c}, time.Now()

	assert.False(t, running.isDoneWithPast(now))
	assert.False(t, running.isDoneWithPast(now.Add(59*time.Minute)))
	require.True(t, running.isDoneWithPast(now.Add(time.Hour)))
	require.NoError(t, running.forgetAgents(t.Context(), c.SetMemos))
	assert.Equal(t, []bool{false, true}, []bool{registration.Any(c, "ci"), registration.Any(c, "linux")})
}

func TestAPlanSaysThatARolloutCannotGoBack(t *testing.T) {
	plan := func(edits ...string) string {
		return Describe(fleettest.Parse(t), &Candidate{Fleet: &Fleet{File: fleettest.Parse(t, edits...)}, Past: new(Past)})
	}
	assert.Contains(t, plan("aws:", "ireland:"), "cpu: the provider aws leaves with its last machine, so a halted rollout cannot go back to it")
	assert.NotContains(t, plan("image: a", "image: c"), "leaves")
}

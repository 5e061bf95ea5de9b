package fleet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// dataSite starts a controller and a keeper with one file after the other, in virtual time. It judges each destroy
// by what the provider sees.
type dataSite struct {
	t      *testing.T
	dir    string
	fake   *fakebackend.Backend
	store  *fakebackend.Store
	quorum provisioning.NodeGroupSpec
	seen   []fakebackend.Machine // its disks at the last look
	turns  int                   // destroys that have left all other members with the time to copy the data
	losses int                   // the other destroys of a member
}

// withData runs a story once the quorum of a file is up.
func withData(t *testing.T, dir, text string, story func(*dataSite)) {
	synctest.Test(t, func(t *testing.T) {
		s := &dataSite{t: t, dir: dir, store: new(fakebackend.Store)}
		file, err := s.parse(text)
		require.NoError(t, err)
		for _, secret := range file.Secrets() {
			require.NoError(t, os.WriteFile(secret.Path(), []byte("a-secret"), 0o600))
		}
		s.quorum = file.Groups[slices.IndexFunc(file.Groups, func(g *config.Group) bool { return g.Membership() == members.Quorum })].Spec
		s.fake = fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		go s.fake.Run(t.Context())
		require.NoError(t, s.start(text, time.Minute))
		require.Len(t, s.disks(), s.quorum.Count)
		story(s)
	})
}

func (s *dataSite) parse(text string) (*config.File, error) {
	return config.Parse([]byte(text), filepath.Join(s.dir, fleettest.File))
}

func (s *dataSite) disks() []fakebackend.Machine {
	return slices.DeleteFunc(s.fake.Machines(), func(m fakebackend.Machine) bool {
		return !strings.HasPrefix(string(m.Key.Node), string(s.quorum.GroupID)+"-")
	})
}

// start runs a file for some time, unless it is refused. It resumes after a pause.
func (s *dataSite) start(text string, lasts time.Duration) error {
	c, err := s.candidate(text)
	if err != nil {
		return err
	}
	ctx, settings := s.t.Context(), c.ControllerConfig(s.store)
	settings.Backend, settings.OnEvent = fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: s.fake}}, func(provisioning.Event) {}
	controller, err := provisioning.NewController(settings)
	require.NoError(s.t, err)
	go controller.Run(ctx)
	defer controller.Close(context.Background())
	synctest.Wait()
	add, remove, err := c.Memos()
	require.NoError(s.t, err)
	require.NoError(s.t, controller.SetMemos(ctx, append(add, remove...)...))
	shape := c.Shape(c.File.Run)
	for i := range shape.Groups { // these machines run no script, so the keeper has to go by the checks of the backend
		shape.Groups[i].Boot.Args = append([]string{"fake"}, shape.Groups[i].Boot.Args...)
	}
	require.NoError(s.t, controller.UpdateDesired(ctx, shape))
	for began := time.Now(); time.Since(began) < lasts; {
		s.watch(5 * time.Second)
		if controller.Driver().Paused() {
			require.NoError(s.t, controller.Resume(ctx))
		}
	}
	return nil
}

type dropsCommits struct{ provisioning.Store }

func (dropsCommits) Commit(context.Context, []provisioning.Record) error { return nil }

// candidate is like Assemble, but opens no provider and no job system.
func (s *dataSite) candidate(text string) (*Candidate, error) {
	file, err := s.parse(text)
	if err != nil {
		return nil, err
	}
	p, err := ReadPast(s.t.Context(), dropsCommits{s.store}, file)
	require.NoError(s.t, err)
	if file, err = p.keepQuorums(file); err != nil {
		return nil, err
	}
	c := &Candidate{Fleet: emptyFleet(file, new(access.Access)), Past: p}
	if c.carried, err = p.carryOver(file); err != nil {
		return nil, err
	}
	c.carried.choices, err = p.choose(file, false)
	require.NoError(s.t, err)
	if c.carried.choices.Programs, err = p.choosePrograms(s.t.Context(), file, Options{}); err != nil {
		return nil, err
	}
	c.choices, c.needs = c.carried.choices, p.needs
	return c, c.addKeeper(c.carried.members)
}

// watch lets some time pass, and counts the disks that have gone since its last call.
func (s *dataSite) watch(lasts time.Duration) {
	time.Sleep(lasts)
	now, copies := s.disks(), 0
	for _, m := range now {
		if time.Since(m.CreatedAt) >= 30*time.Second {
			copies++
		}
	}
	for _, m := range s.seen {
		switch {
		case slices.Contains(now, m):
		case copies > s.quorum.Count/2:
			s.turns++
		default:
			s.losses++
		}
	}
	s.seen = now
}

// slipsOf returns a text without each of its lines, cut after each, and with each count as 0. It skips the comments.
func slipsOf(text string) map[string]string {
	lines, slips := slices.Collect(strings.Lines(text)), make(map[string]string)
	count := regexp.MustCompile(`count: \d+`)
	for i, line := range lines {
		if strings.HasPrefix(line, "#") {
			continue
		}
		before, after := strings.Join(lines[:i], ""), strings.Join(lines[i+1:], "")
		slips[fmt.Sprint("without line ", i+1)] = before + after
		slips[fmt.Sprint("cut after line ", i+1)] = before + line
		if count.MatchString(line) {
			slips[fmt.Sprint("0 in line ", i+1)] = before + count.ReplaceAllString(line, "count: 0") + after
		}
	}
	return slips
}

func TestNoSlipInAnExampleErasesItsQuorum(t *testing.T) {
	names, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		if !strings.Contains(string(text), "membership: quorum") {
			continue
		}
		dir, started, turns := t.TempDir(), 0, 0
		require.NoError(t, os.CopyFS(dir, os.DirFS("../../examples"))) // for their files
		slips := slipsOf(string(text))
		slips["with inPlace: false"] = strings.Replace(string(text), "membership: quorum", "membership: quorum\n    inPlace: false", 1)
		for what, slip := range slips {
			if _, err := config.Parse([]byte(slip), filepath.Join(dir, fleettest.File)); err != nil {
				continue
			}
			withData(t, dir, string(text), func(s *dataSite) {
				if s.start(slip, 2*time.Minute) == nil {
					require.NoError(s.t, s.start(slip, 2*time.Minute), "now the store has the slip as its last file")
					started++
				}
				assert.Zero(s.t, s.losses, "%s, %s", name, what)
				turns += s.turns
			})
		}
		t.Logf("%s: %d slips were applied, with %d turns", name, started, turns)
		assert.Greater(t, started, 5, name)
		assert.Equal(t, strings.Contains(string(text), "count: 3"), turns > 0, "%s: a changed spec is rolled out, except in a quorum of one", name)
	}
}

const singleDatabase = `version: 3
run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {here: {local: {}}}
groups: {db: {count: 1, membership: quorum, shape: {image: a}, command: [db], healthCommand: [ok]}}`

func TestAQuorumKeepsItsProtectionThroughLaterFiles(t *testing.T) {
	type edit struct{ from, to string }
	noVersion, noMembership := edit{"version:", "#"}, edit{"membership: quorum, ", ""}
	newImage, zero, renamed := edit{"image: a", "image: b"}, edit{"count: 1", "count: 0"}, edit{"{db:", "{bd:"}
	for _, edits := range [][]edit{
		{noVersion, noMembership, newImage, zero, renamed, {}},
		{renamed, noVersion, zero, noMembership, {"{bd:", "{db:"}},
		{{"version: 3", "version: 2"}, newImage, noMembership, {}, renamed, {}},
		{{"version: 3", "version: 1"}, noMembership, zero},
	} {
		text := singleDatabase
		withData(t, t.TempDir(), text, func(s *dataSite) {
			disk := s.disks()[0]
			for _, e := range edits {
				require.Contains(s.t, text, e.from)
				text = strings.Replace(text, e.from, e.to, 1)
				require.NoError(s.t, s.start(text, 5*time.Minute), text)
			}
			assert.Contains(s.t, s.disks(), disk, "%v", edits)
		})
	}
}

func TestAQuorumWithMachinesBecomesNoOtherKindOfGroup(t *testing.T) {
	withData(t, t.TempDir(), singleDatabase, func(s *dataSite) {
		for _, keys := range []string{"task: {}", "membership: gang", "rollout: {surge: 1}"} {
			err := s.start(strings.Replace(singleDatabase, "membership: quorum", keys, 1), 0)
			assert.ErrorIs(s.t, err, provisioning.ErrInvalidConfig, keys)
			assert.ErrorContains(s.t, err, "stays a quorum while its machines have data", keys)
		}
	})
}

func TestForgottenMachinesOfAGroupThatTheFileLacksStay(t *testing.T) {
	withData(t, t.TempDir(), singleDatabase, func(s *dataSite) {
		s.store = new(fakebackend.Store)
		head, _, _ := strings.Cut(singleDatabase, "groups:")
		for range 2 {
			require.NoError(s.t, s.start(head+"groups: {}", 2*time.Hour))
		}
		assert.Zero(s.t, s.losses)
	})
}

package fleet

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

// rehearsal applies one file after the other to fake machines in virtual time. As in a restart, it goes only by the store.
type rehearsal struct {
	*provisioning.Controller
	t     *testing.T
	dir   string
	text  string
	last  *Candidate
	store *fakebackend.Store

	keepsUserData bool
	reads         []provisioning.NodeGroupID
}

const rehearsedFile = `run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {here: {local: {}}}
groups: {app: {count: 3, shape: {image: a}, command: [serve], readyCommand: [probe]}}`

// rehearse begins with the rehearsedFile and some edits. A machine with the image "bad" never gets ready.
func rehearse(t *testing.T, edits []string, story func(*rehearsal)) {
	rehearseFrom(t, recording{UserData: firstScript}, func(r *rehearsal) {
		r.text = rehearsedFile
		r.reload(edits...)
		story(r)
	})
}

// recording is where a rehearsal of release b6ea7df5 has ended. The number in its name is the version of its file.
type recording struct {
	Time     time.Time
	UserData string // the content of setup.sh
	Records  map[string][]byte
}

const recordings = "testdata/b6ea7df5/"

// takeOver begins with the store and the file of a recording. The story makes the first reload.
func takeOver(t *testing.T, name string, story func(*rehearsal)) {
	t.Run(name, func(t *testing.T) {
		packed, err := os.Open(recordings + name + ".json.gz")
		require.NoError(t, err)
		defer packed.Close()
		text, err := gzip.NewReader(packed)
		require.NoError(t, err)
		var from recording
		require.NoError(t, json.NewDecoder(text).Decode(&from))
		rehearseFrom(t, from, story)
	})
}

func rehearseFrom(t *testing.T, from recording, story func(*rehearsal)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(from.Time))
		store := new(fakebackend.Store)
		for key, value := range from.Records {
			require.NoError(t, store.Commit(t.Context(), []provisioning.Record{{Key: key, Value: value}}))
		}
		billed, err := provisioning.BilledInStore(t.Context(), store)
		require.NoError(t, err)
		text, err := TextInForce(t.Context(), dropsCommits{store})
		require.NoError(t, err)

		fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Second})
		go fake.Run(t.Context())
		for _, slot := range billed {
			fake.Add(slot.Key)
		}
		backend := rehearsedCloud{fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: fake}}, billed}
		c, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{OnEvent: func(provisioning.Event) {},
			Backend: backend, Store: store, Shape: provisioning.ClusterShape{RunID: "lab"}}))
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		r := &rehearsal{Controller: c, t: t, dir: dir, text: string(text), store: store}
		r.put("setup.sh", from.UserData)
		story(r)
	})
}

// rehearsedCloud refuses the image "bad". The machines of a recording pass their checks, although the fake has not booted them.
type rehearsedCloud struct {
	fakebackend.Checker
	recorded []provisioning.BilledSlot
}

func (b rehearsedCloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if req.Spec.Shape.Image == "bad" {
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(provisioning.ErrInvalidSpec)
	}
	return b.Checker.CreateLease(ctx, req)
}

func (b rehearsedCloud) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if slices.ContainsFunc(b.recorded, func(slot provisioning.BilledSlot) bool { return slot.Key == req.Key }) {
		return nil
	}
	return b.Checker.CheckNode(ctx, req)
}

func (r *rehearsal) put(name, text string) {
	require.NoError(r.t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600))
}

// load admits the text as the service does.
func (r *rehearsal) load() (*config.File, error) {
	r.put(fleettest.File, r.text)
	return config.Load(filepath.Join(r.dir, fleettest.File), func(*config.File) ([]byte, error) {
		return TextInForce(r.t.Context(), dropsCommits{r.store})
	})
}

// reload edits the file, lets an hour pass, and returns what plan has said.
func (r *rehearsal) reload(edits ...string) string {
	r.t.Helper()
	for edit := range slices.Chunk(edits, 2) {
		require.Contains(r.t, r.text, edit[0])
		r.text = strings.Replace(r.text, edit[0], edit[1], 1)
	}
	file, err := r.load()
	require.NoError(r.t, err)
	c := &Candidate{Fleet: emptyFleet(file, new(access.Access))}
	c.Past, err = pastOf(r.Controller, file)
	require.NoError(r.t, err)
	file, err = c.Past.keepQuorums(file)
	require.NoError(r.t, err)
	c.File = file
	c.carried, err = c.Past.carryOver(file)
	require.NoError(r.t, err)
	c.carried.choices, err = c.Past.choose(file, r.keepsUserData)
	require.NoError(r.t, err)
	c.carried.choices.Programs, err = c.Past.choosePrograms(r.t.Context(), file, Options{Reads: r.reads})
	require.NoError(r.t, err)
	c.choices = c.carried.choices
	c.compareDirectories(r.t.Context())
	c.SeeHealth(r.Controller)
	require.NoError(r.t, c.keepBoots())
	shape := c.Shape("lab")
	for i, g := range file.Groups {
		if stored := c.Past.shape.Group(g.Spec.GroupID); stored != nil && g.Jobs != nil { // as its scaler would
			shape.Groups[i].Count, shape.Groups[i].Except = stored.Count, stored.Except
		}
	}
	c.plan, err = r.PlanUpdate(shape)
	require.NoError(r.t, err)
	was := c.Past.Last()
	if was == nil {
		was = new(config.File)
	}
	add, remove, err := c.Memos()
	require.NoError(r.t, err)
	require.NoError(r.t, r.SetMemos(r.t.Context(), append(add, remove...)...))
	require.NoError(r.t, r.UpdateDesired(r.t.Context(), shape))
	time.Sleep(time.Hour)
	r.last = c
	return Describe(was, c)
}

func (r *rehearsal) machines() (keys []provisioning.ExternalKey) {
	for _, slot := range r.Billed() {
		keys = append(keys, slot.Key)
	}
	return keys
}

// boots returns that of each machine.
func (r *rehearsal) boots() (boots []provisioning.BootSpec) {
	for _, key := range r.machines() {
		n, _ := r.Driver().Node(key.Node)
		boots = append(boots, n.Record.Spec.Boot)
	}
	return boots
}

func (r *rehearsal) isHalted() bool { return r.Driver().StatusOf("app").Halted > 0 }

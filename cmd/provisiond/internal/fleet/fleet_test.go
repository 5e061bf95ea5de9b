package fleet

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func openFleet(t *testing.T, file *config.File, old carried) *Fleet {
	a, err := access.Read(file, file.State, false, nil, "")
	require.NoError(t, err)
	f, err := newFleet(t.Context(), file, a, old, Options{})
	require.NoError(t, err)
	t.Cleanup(f.Close)
	return f
}

// Without a survey, none of its machines could be drained.
func TestAGroupThatLeavesStillSeesItsServerAndGetsNoJob(t *testing.T) {
	parse := fleettest.GiteaFiles(t)
	for why, next := range map[string]*config.File{"the same system": parse("old:", "new:"), "another system": parse("old:", "new:", "acme", "other")} {
		waiting := map[bool]int{}
		for _, g := range openFleet(t, next, carried{groups: parse().Groups}).scaled {
			survey, err := g.system.Survey(t.Context())
			require.NoError(t, err, why)
			waiting[g.leaving] = survey.Waiting
		}
		assert.Equal(t, map[bool]int{false: 1, true: 0}, waiting, why)
	}
}

func TestWarmMachinesFollowTheWorkingHours(t *testing.T) {
	f := openFleet(t, fleettest.GiteaFiles(t)(), carried{})
	for hour, warm := range map[int]int{7: 0, 8: 2, 18: 2, 19: 0} {
		require.NoError(t, f.FollowHours(time.Date(2026, time.December, 28, hour, 0, 0, 0, time.UTC)))
		assert.Equal(t, warm, f.scaled[0].scaler.Stats().Warm, hour)
	}
}

func TestTheWebhookIsBelowTheAddressOfTheMachines(t *testing.T) {
	parse := fleettest.GiteaFiles(t)
	for path, file := range map[string]*config.File{"/home/webhook/git": parse(), "/webhook/git": parse("/home", "")} {
		_, pattern := openFleet(t, file, carried{}).handler.(*http.ServeMux).Handler(httptest.NewRequest(http.MethodPost, path, nil))
		assert.Equal(t, "POST "+path, pattern)
	}
}

// Resize replaces the whole size, so it would set a reserve that it is not given to 0.
func TestTheReserveOutlastsTheWorkingHours(t *testing.T) {
	f := openFleet(t, fleettest.GiteaFiles(t)("max: 5", "max: 5, reserve: 3"), carried{})
	for _, hour := range []int{7, 8, 19} {
		require.NoError(t, f.FollowHours(time.Date(2026, time.December, 28, hour, 0, 0, 0, time.UTC)))
		assert.Equal(t, 3, f.scaled[0].scaler.Stats().Reserve, hour)
	}
}

func TestAGroupGetsTheTimeThatItsProviderNeeds(t *testing.T) {
	file := fleettest.GiteaFiles(t)("here: {local: {}}", `here: {local: {}}, gpus: {vastai: {tokenFile: token, url: "http://127.0.0.1:0"}}`,
		"  old: {jobs", "  near: {provider: here, count: 1, command: [a]}\n  old: {provider: gpus, jobs")
	retry := openFleet(t, file, carried{}).ControllerConfig(nil).GroupRetry
	assert.Equal(t, time.Hour, retry["old"].EndpointTimeout)
	assert.Greater(t, retry["old"].DrainTimeout, 24*time.Hour, "the scaler's own setting")
	assert.Zero(t, retry["near"].EndpointTimeout)
}

// hungClient is a connection whose Close waits until its host answers, as that of libvirt does.
type hungClient struct {
	answer chan struct{}
	closed bool
}

func (c *hungClient) Close() error {
	<-c.answer
	c.closed = true
	return nil
}

func TestAHostThatDoesNotAnswerHoldsUpNoReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // which fails if close waits for ever
		hung, other := &hungClient{answer: make(chan struct{})}, &hungClient{answer: make(chan struct{})}
		close(other.answer)
		(&Fleet{clients: []io.Closer{hung, other}}).Close()
		synctest.Wait()
		assert.False(t, hung.closed)
		assert.True(t, other.closed)
		close(hung.answer)
		synctest.Wait()
		assert.True(t, hung.closed)
	})
}

func TestAGroupThatLeavesGetsACorrectedCommand(t *testing.T) {
	parse := func(edits ...string) *config.File {
		file, err := config.Parse([]byte(strings.NewReplacer(edits...).Replace(`run: lab
home: {url: "https://127.0.0.1:8443"}
providers: {here: {local: {}}}
systems: {queue: {command: {survey: [echo, "1"]}}}
groups: {old: {command: [work], jobs: {max: 1}}}
`)), filepath.Join(t.TempDir(), fleettest.File))
		require.NoError(t, err)
		return file
	}
	for want, next := range map[int]*config.File{2: parse("old", "new", `"1"`, `"2"`), 1: parse("old", "new", `"1"`, `"2"`, "queue", "other")} {
		leaving := openFleet(t, next, carried{groups: parse().Groups}).scaled[1]
		require.True(t, leaving.leaving)
		survey, err := leaving.system.Survey(t.Context())
		require.NoError(t, err)
		assert.Equal(t, want, survey.Waiting)
	}
}

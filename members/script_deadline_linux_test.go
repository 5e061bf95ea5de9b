//go:build scripts

package members

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/internal/test/verify"
)

// playTimer writes the file of a timer whose process has that ID.
func (r *rig) playTimer(seconds, process int) {
	require.NoError(r.t, os.WriteFile(r.dir+".timer", fmt.Appendln(nil, seconds, process), 0o600))
}

func (r *rig) requestedTimer() string {
	seconds, _, _ := strings.Cut(r.read(".swactor-timer"), " ")
	return seconds
}

func TestScript_StopsATaskAtItsDeadlineWithoutTheService(t *testing.T) {
	eachOf(t, shells[:verify.Target(len(shells), 1)], Commands{Command: rankOf(`trap 'echo >>terms; exit 0' TERM`)}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer(inRound+"swactor_left=0\n", false)
		r.answer("", true)
		r.restartScript()
		report := r.await("running", "")
		assert.Equal(t, []string{"0", ""}, []string{report.Get("exits"), report.Get("cause")})
		assert.Equal(t, 1, r.linesOf("terms"))
		assert.NoFileExists(t, filepath.Join(r.dir, ".done"), "it was asked to exit")

		r.answer("next=2-a\nswactor_left=keep\n", false)
		r.awaitCount("running=", 6)
		assert.Equal(t, 1, r.linesOf("starts"))
		r.answer("next=2-a\nswactor_left=3600\n", false)
		r.eventually("it starts with a later deadline", func() bool { return r.linesOf("starts") == 2 })
	})
}

func TestScript_OnlyAnExitBeforeTheDeadlineIsAResult(t *testing.T) {
	for left, cause := range map[string]string{"3600": "exit", "-1": ""} {
		t.Run(left, func(t *testing.T) {
			eachShellWith(t, Commands{Command: rankOf(":")}, func(t *testing.T, r *rig) {
				r.beginRound()
				r.answer("order=wait\n"+inRound+"swactor_left="+left+"\n", false)
				r.answer("order=wait\n"+inRound+"swactor_left=keep\n", false) // each further answer would move the deadline
				r.write("status", "0")
				r.await("running", "")
				r.answer("order=wait\n"+inRound+"swactor_left=-60\n", false)
				assert.Equal(t, cause, r.next().Get("cause"))
			})
		})
	}
}

func TestScript_RenewsOnlyATimerThatItsProviderHasStarted(t *testing.T) {
	eachShell(t, "true", func(t *testing.T, r *rig) {
		r.answer("swactor_timer=70\n", false)
		assert.NotContains(t, r.next(), "timer")
		assert.Empty(t, r.requestedTimer())

		r.playTimer(500, os.Getpid())
		r.await("timer", "500")
		r.next()
		r.answer("swactor_timer=keep\n", false)
		assert.Equal(t, "70", r.requestedTimer())
		r.answer("", false)
		assert.Equal(t, "2000000000", r.requestedTimer())

		r.playTimer(500, 1<<30) // it has died
		r.await("timer", "")
	})
}

func TestScript_ALongDeliveryPutsTheTimerOff(t *testing.T) {
	verify.Slow(t)
	eachBareShell(t, func(t *testing.T, r *rig) {
		awaitHit := r.inject("outputs", func(_ http.ResponseWriter, request *http.Request, _ []byte) {
			io.Copy(io.Discard, request.Body)
			<-request.Context().Done()
		})
		r.deploy(r.offer(programs.Definition{Command: []string{"true"}}, nil), "1", inRound, "swactor_outputs=run")
		awaitHit()
		r.answer("", true)
		r.playTimer(100, os.Getpid())
		r.awaitCount("timer=100", 3)
		assert.Empty(t, r.requestedTimer(), "it may hang")
		r.eventually("the timer is put off", func() bool { return r.requestedTimer() == "600" })
	})
}

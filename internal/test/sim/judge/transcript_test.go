//go:build proof

// This file writes down what the provider, the machines and the conditions see in a story, so that "make histories" can
// compare two versions of the library.

package judge

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"testing"
	"testing/cryptotest"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// These flags, with -from, are those of the program in internal/test/histories/play.
var (
	transcriptsEnd   = flag.Int("to", 0, "print a digest of the transcript of each story before this one")
	printsTranscript = flag.Bool("print", false, "with -to: print the transcripts instead of their digests")
)

// everyKindOfStory has each kind of group and of trouble. Clusters have the most rules, so they come several times.
var everyKindOfStory = []*rapid.Generator[story]{
	conditionStories, clusterStories, changeStories, taskStories, switchoverStories, doubtStories, headStories, groupStories,
	conditionStories, earlierScriptStories, deployStories, boundStories, wayBackStories, poolStories, agentStories, queueStories(false),
	conditionStories, homeStories, capStories, routedStories, namerStories, queueStories(true), withReserve(poolStories),
	imageStories(poolStories, flaky), founderStories, scalerStories, withReserve(agentStories), withoutSettings(agentStories),
	withoutSettings(poolStories), withoutSettings(homeStories), warmCapStories, deafAgents.stories(), staleAgents.stories(),
	managerStories, coincidenceStories,
}

// everyKind takes the kinds in turn. Each gets the whole number, or a kind that comes several times would repeat its story.
type everyKind struct{}

func (everyKind) Example(number ...int) story {
	return everyKindOfStory[number[0]%len(everyKindOfStory)].Example(number[0])
}

// A transcript is a log that also gets each call of the provider, each answer to a machine, and each text of a condition.
type transcript struct{ io.Writer }

// transcribe seeds crypto/rand too, because some answers have a token.
func transcribe(t *testing.T, s story, to io.Writer) {
	cryptotest.SetGlobalRandom(t, s.seed)
	play(t, s, transcript{to})
}

func TestTranscripts(t *testing.T) {
	if *transcriptsEnd == 0 {
		t.Skip("make histories runs it, with -to")
	}
	for number := *firstStory; number < *transcriptsEnd; number++ {
		if *printsTranscript {
			transcribe(t, everyKind{}.Example(number), os.Stdout)
			continue
		}
		hash := sha256.New()
		transcribe(t, everyKind{}.Example(number), hash)
		fmt.Printf("%d %x\n", number, hash.Sum(nil)[:12])
	}
}

func (w *world) isTranscribed() bool {
	_, is := w.log.(transcript)
	return is
}

// transcribeCall records a call of the backend. details has the parts of its request that matter.
func (w *world) transcribeCall(call string, details any) {
	if !w.isTranscribed() {
		return
	}
	text, err := json.Marshal(details)
	require.NoError(w.t, err)
	w.logf("    > %s %s", call, text)
}

// transcribeAnswer shortens a long answer, such as a script, to its start and a digest.
func (w *world) transcribeAnswer(m *machine, answer *httptest.ResponseRecorder) {
	if w.isTranscribed() {
		digest := sha256.Sum256(answer.Body.Bytes())
		w.logf("    < %v: %d %.200q %x", m.key, answer.Code, answer.Body.Bytes(), digest[:6])
	}
}

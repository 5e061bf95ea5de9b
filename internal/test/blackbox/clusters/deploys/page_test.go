package deploys

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

func fetch[T any](t *testing.T, page http.Handler, path string) (answer T) {
	response := httptest.NewRecorder()
	page.ServeHTTP(response, httptest.NewRequest("GET", path, nil))
	require.Equal(t, http.StatusOK, response.Code, response.Body)
	require.NoError(t, json.Unmarshal(response.Body.Bytes(), &answer))
	return answer
}

func shownState(t *testing.T, page http.Handler, node provisioning.LogicalNodeID) string {
	return fetch[struct{ State string }](t, page, "/slot.json?id="+string(node)).State
}

// A machine that reports while its old command is still stopping becomes unproven. Lists then call it starting, and not suspected.
func TestThePageDoesNotDrawACanaryAsReadyUntilItWorks(t *testing.T) {
	crashesLater := func(ctx context.Context, p *process) bool { return !takes(25*time.Second)(ctx, p) }
	for name, bad := range map[string]command{"exits at once": fails, "exits later": crashesLater, "never serves": hangs} {
		for kindName, kind := range map[string]members.Group{"servers": clusterworld.Plain, "a quorum": clusterworld.Quorum} {
			t.Run(kindName+" "+name, func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.define("v1", func(ctx context.Context, p *process) bool {
						defer time.Sleep(15 * time.Second)
						return w.warmsUp(0)(ctx, p)
					})
					w.define("v2", bad)
					w.settle(groups{"db": group(3, "v1", kind)})
					page := status.Handler(w.controller())
					w.apply(groups{"db": group(3, "v2", kind)})
					canary := w.awaitStart("v2", 1, 2*time.Minute).Key.Node
					time.Sleep(30 * time.Second)
					for i := range 40 {
						require.Equal(t, "suspected", shownState(t, page, canary), "look %d", i)
						time.Sleep(7 * time.Second)
					}
					w.settle(groups{"db": group(3, "v3", kind)})
					require.Equal(t, "ready", shownState(t, page, canary))
				})
			})
		}
	}
}

func TestAMachineThatOnlyWaitsForANeededGroupIsNotDrawnAsSuspected(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", hangs)
		w.apply(groups{"db": servers(1, "v1"), "app": users(1, "app")})
		time.Sleep(20 * time.Minute)
		require.Equal(t, "booting", shownState(t, status.Handler(w.controller()), "app-0"))
	})
}

// deployLog keeps the messages about deploys.
type deployLog struct {
	mu       sync.Mutex
	messages []string
}

var deployMessage = regexp.MustCompile(`msg="(a (?:deploy|program) has \w+)" .*group=db program=\w+`)

func (l *deployLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if match := deployMessage.FindSubmatch(line); match != nil {
		l.messages = append(l.messages, string(match[1]))
	}
	return len(line), nil
}

func (l *deployLog) take() (messages []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	messages, l.messages = l.messages, nil
	return messages
}

// shownDeploys returns the events about programs with the oldest first, without their digests. A "!" marks bad news.
func shownDeploys(t *testing.T, page http.Handler) (texts []string) {
	type event struct {
		Text string
		Bad  bool
	}
	for _, e := range slices.Backward(fetch[struct{ Events []event }](t, page, "/status.json?fresh").Events) {
		if text := regexp.MustCompile(`program \S+`).ReplaceAllString(e.Text, "program"); strings.HasPrefix(text, "The ") && strings.Contains(text, " db has ") {
			texts = append(texts, map[bool]string{true: "! "}[e.Bad]+text)
		}
	}
	return texts
}

func TestTheLogAndThePageSayWhenADeployBeginsEndsAndFails(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		log := new(deployLog)
		w.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
		w.Start()
		w.define("bad", fails)
		w.settle(groups{"db": servers(2, "v1")})
		require.Empty(t, log.take(), "the first program replaces none")

		w.settle(groups{"db": servers(2, "v2")})
		w.apply(groups{"db": servers(2, "bad")})
		w.requireCall("does not work")
		time.Sleep(5 * time.Minute)
		w.settle(groups{"db": servers(2, "v2")})
		require.NoError(t, members.Restart(t.Context(), w.controller(), "db"))
		w.wait()
		time.Sleep(time.Minute)
		const begun, ended = "a deploy has begun", "a deploy has ended"
		require.Equal(t, []string{begun, ended, begun, "a deploy has failed", begun, ended, begun, ended}, log.take())
		const deploy = "The deploy of the program to db has "
		require.Equal(t, []string{deploy + "begun", deploy + "ended", deploy + "begun", "! " + deploy + "failed", deploy + "begun", deploy + "ended",
			"The restart of db has begun", "The restart of db has ended"}, shownDeploys(t, status.Handler(w.controller())))

		w.apply(groups{"db": servers(2, "v3")})
		w.awaitStart("v3", 1, time.Minute)
		w.Start()
		w.wait()
		time.Sleep(time.Minute)
		require.Equal(t, []string{begun, ended}, log.take(), "a new process repeats nothing")
	})
}

func TestAFirstProgramThatFailsIsAnEvent(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("bad", fails)
		w.apply(groups{"db": servers(1, "bad")})
		w.requireCall("does not work")
		time.Sleep(time.Minute)
		require.Equal(t, []string{"! The program of db has failed"}, shownDeploys(t, status.Handler(w.controller())))
	})
}

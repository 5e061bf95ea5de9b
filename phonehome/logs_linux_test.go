//go:build scripts

// These tests fetch logs from the real script.

package phonehome

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

// printing is an agent that prints each file print-N once it exists, and "bye" without a line feed at SIGTERM.
const printing = `trap 'printf bye; exit 0' TERM; touch ready
n=1; while :; do if [ -e print-$n ]; then cat print-$n; n=$((n + 1)); else sleep 0.2; fi; done`

// print has the agent printing print its nth text.
func (s *service) print(n int, text string) {
	s.write("draft", text)
	require.NoError(s.t, os.Rename(s.dir+"draft", fmt.Sprint(s.dir, "print-", n)))
}

// output returns the log without the lines of curl, which complains if the host is overloaded.
func (s *service) output(logs *Logs) string {
	var text strings.Builder
	for line := range strings.Lines(textOf(logs, s.key)) {
		if !strings.HasPrefix(line, "curl: ") {
			text.WriteString(line)
		}
	}
	return text.String()
}

// awaitUnfinished waits for as long as the log grows, because megabytes take more than a minute on a busy computer.
func (s *service) awaitUnfinished(line string) {
	s.t.Helper()
	after := make(map[p.ExternalKey]int64)
	for arrived := false; !arrived; {
		s.until(func() bool {
			log := s.home.Logs.Read(everyMachine, after)[0]
			grew := log.End > after[s.key]
			after[s.key], arrived = log.End, log.Unfinished == line
			return arrived || grew
		})
	}
}

// The log is cut in the middle of a secret, and the service is restarted before its second half.
func TestAKeptLogIsWholeAcrossACutAndARestart(t *testing.T) {
	t.Parallel()
	var lines strings.Builder
	for i := 0; lines.Len() < 8_100_000; i++ {
		fmt.Fprintf(&lines, "%0999d\n", i)
	}
	inEachShell(t, func(t *testing.T, image setting) {
		dir := t.TempDir()
		open := func() *Logs {
			logs := &Logs{Keep: everyMachine, Dir: dir}
			logs.Hide(map[string]string{"KEY": "the first line of a key\nand its second line"})
			return logs
		}
		image.logs = open()
		s := newServiceIn(t, image, script(printing))
		s.until(s.isReady)
		s.print(1, lines.String()+"key=the first")
		s.awaitUnfinished("key=")
		s.until(func() bool { return len(s.read("log")) < 1_000_000 })
		require.GreaterOrEqual(t, len(s.read("log.1")), 4_000_000)

		s.home.Logs = open()
		s.restart()
		s.print(2, " line of a key\nand its second line\n\x00\xff\x1b[31mred\x1b[0m\u202e\r\nwaiting")
		s.awaitUnfinished("waiting")
		s.retire()
		s.until(s.gone)
		got, isWhole := strings.CutPrefix(s.output(s.home.Logs), lines.String())
		if !isWhole {
			t.Fatalf("the log is not whole; besides numbers it has %q", regexp.MustCompile(`(?m)^\d{999}\n`).ReplaceAllString(got, ""))
		}
		require.Equal(t, "key=[$KEY]\n[$KEY]\n\ufffdred\nwaitingbye\n", got)
	})
}

func TestTheScriptSendsTheEndOfAFailure(t *testing.T) {
	t.Parallel()
	inEachShell(t, func(t *testing.T, image setting) {
		image.logs, image.bootLogs = new(Logs), true
		s := newServiceIn(t, image, script(`n=0; while [ $((n += 1)) -le 5000 ]; do echo $n; done; printf 'out of memory'; exit 3`))
		s.until(s.gone)
		require.Equal(t, "[19813 bytes are left out]\n"+numberedLines(4185, 5000)+"out of memory\n", textOf(image.logs, s.key))
		require.True(t, strings.HasSuffix(s.backend.Load().BootLog(s.key), "5000\nout of memory"))
	})
}

func TestTheScriptOfAnEarlierReleaseIsServedWithoutItsLog(t *testing.T) {
	t.Parallel()
	loop, err := os.ReadFile("testdata/loop-85e4f813.txt")
	require.NoError(t, err)
	logs := &Logs{Keep: everyMachine}
	s := newServiceIn(t, setting{logs: logs, wrap: func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.Body = io.NopCloser(bytes.NewReader(body)); string(body) == "script=1" {
				fmt.Fprintf(w, "#!/bin/sh\n%s# end\n", loop)
			} else {
				next.ServeHTTP(w, r)
			}
		})
	}}, script(printing))
	s.until(s.isReady)
	require.False(t, s.last().log.seeks)
	s.print(1, numberedLines(1, 600))
	s.retire()
	s.until(s.gone)
	require.Empty(t, s.output(logs), "its script cannot send a part of its log")
}

//go:build proof

// This file tests a quorum whose new members need minutes to catch up, with a stream of NATS JetStream.

package cluster

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// A server is named after its slot, so a successor takes the place of the old member, and needs no changeCommand.
// /healthz fails while a stream of the server is behind.
const natsGroup = `
  nats:
    count: 3
    shape: {image: v1}
    membership: quorum
    command:
      - counted
      - sh
      - -c
      - |
        exec nats-server --name "$SWACTOR_NODE" --jetstream --store_dir /run/nats --http_port 8222 --cluster_name lab \
          --cluster nats://0.0.0.0:6222 --routes "$(echo "$SWACTOR_HOSTS_NATS" | sed -E 's|[^,]+|nats://&:6222|g')"
    healthCommand: [curl, -fsm, "8", "http://localhost:8222/healthz"]
`

const appGroup = `
  app: {count: 1, shape: {image: v1}, needs: [nats], command: [counted, sleep, infinity]}
`

func TestNATSIsDrainedOverSlowLinks(t *testing.T) {
	long(t, []string{"nats-server", "tc"}, func(l *lab) {
		const name = "NATS, drain over slow links"
		old := l.begin(natsGroup, 3)
		// The app comes second, so that it gets all three addresses. It then has to restart only when the last is gone.
		l.change(natsGroup + appGroup)
		l.settle(4)
		app, err := running("app-")
		require.NoError(l, err)
		ballast := l.fillStream(old[0].host())

		write(l.T, path("slow"), "2mbit") // in two minutes, that is less than the stream has
		l.measure(nats, trial{name: name, newMachines: 3, restarted: app, act: func() {
			l.drain(old...)
			await(l.T, "a new machine has a slow link", func() error {
				return unless(strings.Contains(run(l.T, "tc", "qdisc", "show"), "tbf"), "none has")
			})
			l.settle(4, old...)
		}})
		verify.Exactly(l, name+": lost messages from before", l.countLost(nats, ballast), 0)
	})
}

// fillStream creates the stream with 30 MiB in it. It returns the numbers of these messages, which are negative.
func (l *lab) fillStream(host string) (numbers []int) {
	l.Helper()
	await(l.T, "the stream exists", func() error {
		ctx, cancel := context.WithTimeout(l.Context(), writeTimeout)
		defer cancel()
		return callNATS(ctx, host, "$JS.API.STREAM.CREATE.numbers", `{"name": "numbers", "subjects": ["number"], "num_replicas": 3}`, new(struct{}))
	})
	await(l.T, "the stream is full", func() error {
		ctx, cancel := context.WithTimeout(l.Context(), 4*writeTimeout)
		defer cancel()
		for len(numbers) < 120 {
			padding, number := make([]byte, 256<<10), -1-len(numbers)
			rand.Read(padding) // or NATS would compress it
			if err := callNATS(ctx, host, "number", fmt.Sprintf("%d %s", number, padding), new(struct{})); err != nil {
				return err
			}
			numbers = append(numbers, number)
		}
		return nil
	})
	return numbers
}

// nats has a message for each number. The leader of the stream answers all reads, so one reader is enough.
var nats = database{
	writers: "nats-", readers: "nats-0",
	write: func(ctx context.Context, host string, number int) error {
		return callNATS(ctx, host, "number", strconv.Itoa(number), new(struct{}))
	},
	read: func(ctx context.Context, host string) ([]int, error) {
		var stream struct {
			State struct {
				First int `json:"first_seq"`
				Last  int `json:"last_seq"`
			}
		}
		if err := callNATS(ctx, host, "$JS.API.STREAM.INFO.numbers", "", &stream); err != nil {
			return nil, err
		}
		var numbers []string
		for seq := max(1, stream.State.First); seq <= stream.State.Last; seq++ {
			var answer struct{ Message struct{ Data []byte } }
			if err := callNATS(ctx, host, "$JS.API.STREAM.MSG.GET.numbers", fmt.Sprintf(`{"seq": %d}`, seq), &answer); err != nil {
				return nil, err
			}
			number, _, _ := strings.Cut(string(answer.Message.Data), " ")
			numbers = append(numbers, number)
		}
		return parseNumbers(numbers)
	},
}

// callNATS sends one request to JetStream over a new connection, and decodes the reply.
func callNATS(ctx context.Context, host, subject, body string, answer any) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", host+":4222")
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	const request = "CONNECT {\"verbose\": false}\r\nSUB %[1]s 1\r\nPUB %[2]s %[1]s %[3]d\r\n%[4]s\r\n"
	if _, err := fmt.Fprintf(conn, request, "inbox."+rand.Text(), subject, len(body), body); err != nil {
		return err
	}
	reply, err := readMessage(bufio.NewReader(conn))
	if err != nil {
		return err
	}
	var refusal struct{ Error *struct{ Description string } }
	if err := json.Unmarshal(reply, &refusal); err != nil {
		return err
	}
	if refusal.Error != nil {
		return errors.New(refusal.Error.Description)
	}
	return json.Unmarshal(reply, answer)
}

// readMessage skips all lines up to "MSG subject id [reply] size", and returns the payload that follows.
func readMessage(r *bufio.Reader) ([]byte, error) {
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return nil, err
		}
		if fields := strings.Fields(line); strings.HasPrefix(line, "MSG ") {
			size, err := strconv.Atoi(fields[len(fields)-1])
			if err != nil {
				return nil, err
			}
			payload := make([]byte, size)
			_, err = io.ReadFull(r, payload)
			return payload, err
		}
	}
}

// Package control has both ends of the socket through which commands reach the service, and the values that cross it.
//
// The socket serves the routes of the status page, so a command does just what the page's button does. The
// commands that the page lacks stream text, and end with their error in a trailer. Between an upgrade and a restart,
// the two ends are of different releases, so a route never changes.
//
// The handlers of the routes are in package daemon.
package control

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// outcomeTrailer has a quoted error, or "" in quotes after a success.
const outcomeTrailer = "Outcome"

// StatusTimeout limits what status asks of a database or of the providers.
const StatusTimeout = 15 * time.Second

// Census counts the billed machines by whether a slot of the store has rented them.
type Census struct{ Known, Unknown int }

// Erasable is a machine that the command erase would destroy.
type Erasable struct {
	Key       provisioning.ExternalKey
	RentedFor provisioning.LogicalNodeID // differs from the slot in Key for an orphan
	Lease     provisioning.ProviderLeaseID
}

// Target is an entry of members.json, in the format of Prometheus' HTTP service discovery.
type Target struct {
	Targets [1]string `json:"targets"`
	Labels  struct {
		Group provisioning.NodeGroupID   `json:"group"`
		Slot  provisioning.LogicalNodeID `json:"slot"`
	} `json:"labels"`
}

// SendJSON answers a request of [Client.Get].
func SendJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(value); err != nil {
		slog.Debug("the client has gone", "error", err)
	}
}

// Stream returns the handler of a command that [Client.Forward] sends. The client prints what run writes, as it comes.
func Stream(run func(context.Context, io.Writer) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", outcomeTrailer)
		w.WriteHeader(http.StatusOK)
		err := http.NewResponseController(w).Flush() // the rest may take longer than answerTimeout
		if err == nil {
			err = run(r.Context(), flushing{w})
		}
		outcome := ""
		if err != nil {
			outcome = cut(err.Error(), 3000) // a client takes 4 kB of trailers
		}
		w.Header().Set(outcomeTrailer, strconv.Quote(outcome))
	}
}

func cut(text string, most int) string {
	if len(text) > most {
		return strings.ToValidUTF8(text[:most], "") + "… (the log has the rest)"
	}
	return text
}

// flushing sends each write at once.
type flushing struct{ http.ResponseWriter }

func (f flushing) Write(text []byte) (int, error) {
	n, err := f.ResponseWriter.Write(text)
	return n, errors.Join(err, http.NewResponseController(f.ResponseWriter).Flush())
}

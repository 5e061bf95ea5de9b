// This file reads the body of a delivery, which may take any time as long as it advances.

package outputs

import (
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	// idleTimeout is how long a machine may send nothing before its delivery counts as cut.
	idleTimeout = time.Minute
	// maxPadding is how much is read after the end of the archive. tar pads its output to 10 KiB by default.
	maxPadding = 1 << 20
)

// A stream is a request body for which every error wraps ErrCut, even io.EOF. Package tar would otherwise take a
// stream that ends between two entries for a whole archive.
//
// Errors from setting a deadline are ignored. Either the ResponseWriter has no deadlines, or the connection is closed,
// which the next read reports.
type stream struct {
	request    *http.Request
	connection *http.ResponseController
}

// openStream lifts the server's deadlines, which are meant for short requests.
func openStream(w http.ResponseWriter, r *http.Request) *stream {
	s := &stream{request: r, connection: http.NewResponseController(w)}
	_ = s.connection.SetReadDeadline(time.Time{})
	_ = s.connection.SetWriteDeadline(time.Time{})
	return s
}

func (s *stream) Read(p []byte) (n int, err error) {
	if err = s.request.Context().Err(); err == nil {
		_ = s.connection.SetReadDeadline(time.Now().Add(idleTimeout))
		n, err = s.request.Body.Read(p)
		_ = s.connection.SetReadDeadline(time.Time{}) // a slow disk is not the machine's silence
	}
	// The last bytes of a body may come with io.EOF. The next read returns it again.
	if err == nil || (n > 0 && err == io.EOF) {
		return n, nil
	}
	return n, fmt.Errorf("%w: %w", ErrCut, err)
}

// allowResponse sets deadlines again. The server may read some more of the body before it writes the response.
func (s *stream) allowResponse() {
	_ = s.connection.SetReadDeadline(time.Now().Add(idleTimeout))
	_ = s.connection.SetWriteDeadline(time.Now().Add(2 * idleTimeout))
}

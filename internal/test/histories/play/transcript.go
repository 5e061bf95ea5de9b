// This file writes the transcript of a history, which is what two versions of the library must agree on.

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/swactor/provisioning"
)

// maxLines ends a history in which the library loops for ever. An ordinary one has less than a tenth as many.
const maxLines = 1_000_000

// transcript has one line for each thing that happens: the virtual time, a topic, and the details.
type transcript struct {
	out   io.Writer
	clock *scheduler
	lines int
	line  bytes.Buffer
}

// note writes a line. Strings appear as they are, byte slices with escapes, and other values as JSON.
func (t *transcript) note(topic string, details ...any) {
	t.lines++
	if t.lines > maxLines {
		fmt.Fprintln(os.Stderr, "the history does not end")
		os.Exit(1) // the library would recover a panic in one of its hooks
	}
	t.line.Reset()
	t.line.Write(t.clock.now.AppendFormat(t.line.AvailableBuffer(), "02T15:04:05.000 "))
	t.line.WriteString(topic)
	for _, detail := range details {
		t.line.WriteByte(' ')
		t.writeDetail(detail)
	}
	_, err := t.out.Write(append(withoutStacks(t.line.Bytes()), '\n'))
	check(err)
}

func (t *transcript) writeDetail(detail any) {
	switch detail := detail.(type) {
	case string:
		t.line.WriteString(detail)
	case []byte:
		t.writeEscaped(detail)
	case time.Duration:
		t.line.WriteString(detail.String())
	case error:
		t.writeError(detail)
	case json.Marshaler: // json.Marshal would parse the text once more, which doubles the cost
		t.writeJSON(detail.MarshalJSON())
	default:
		t.writeJSON(json.Marshal(detail))
	}
}

func (t *transcript) writeJSON(text []byte, err error) {
	if err != nil {
		t.writeError(err)
	}
	t.line.Write(bytes.TrimSpace(text))
}

func (t *transcript) writeEscaped(data []byte) {
	const digits = "0123456789abcdef"
	text := t.line.AvailableBuffer()
	for _, b := range data {
		if b < ' ' || b > '~' || b == '%' {
			text = append(text, '%', digits[b>>4], digits[b&15])
		} else {
			text = append(text, b)
		}
	}
	t.line.Write(text)
}

// sentinels are the errors that a caller may look for with errors.Is.
var sentinels = []error{
	provisioning.ErrInvalidConfig, provisioning.ErrInvalidPolicy, provisioning.ErrReentrantPass, provisioning.ErrClockExhausted,
	provisioning.ErrUnknownSlot, provisioning.ErrUnknownGroup, provisioning.ErrNotQuiescent, provisioning.ErrControllerRunning,
	provisioning.ErrControllerClosed, provisioning.ErrGuard, provisioning.ErrForgottenMachines, provisioning.ErrTeardown,
	provisioning.ErrSuperseded, provisioning.ErrNotDesired, provisioning.ErrRunChanged, provisioning.ErrGenerationRegressed,
	provisioning.ErrGenerationReused, provisioning.ErrStore, provisioning.ErrFenced, provisioning.ErrStoreCorrupt,
	provisioning.ErrStoreVersion, provisioning.ErrStoreRolledBack, context.Canceled,
}

// writeError writes the text of an error, and the sentinels that it wraps.
func (t *transcript) writeError(err error) {
	fmt.Fprintf(&t.line, "error %q", err)
	for _, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			fmt.Fprintf(&t.line, " is %q", sentinel)
		}
	}
}

// lineWriter calls a function for each line that is written to it.
type lineWriter func(line []byte) error

func (w lineWriter) Write(text []byte) (int, error) {
	written := 0
	for line := range bytes.Lines(text) {
		if err := w(bytes.TrimSuffix(line, []byte("\n"))); err != nil {
			return written, err
		}
		written += len(line)
	}
	return written, nil
}

// newLogger returns a logger that passes its lines to note, without the real time.
func newLogger(note func(topic string, details ...any)) *slog.Logger {
	out := lineWriter(func(line []byte) error {
		note("log", line)
		return nil
	})
	dropTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: dropTime}))
}

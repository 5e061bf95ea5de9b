// This file captures what the library writes to the default logger.

package jobworld

import (
	"log"
	"log/slog"
	"testing"
)

// CaptureLog collects the warnings of [slog.Default] until the test ends. The test must not be parallel.
func CaptureLog(t *testing.T) *Buffer {
	text, was, writer, flags := new(Buffer), slog.Default(), log.Writer(), log.Flags()
	slog.SetDefault(slog.New(slog.NewTextHandler(text, &slog.HandlerOptions{Level: slog.LevelWarn})))
	t.Cleanup(func() {
		slog.SetDefault(was)
		log.SetOutput(writer) // SetDefault has redirected package log, and does not undo that
		log.SetFlags(flags)
	})
	return text
}

// This file sets the format and the level of the log.

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/urfave/cli/v3"
)

// logFormat is a value of -log-format.
type logFormat string

const (
	textLog   logFormat = "text" // that of package log, with the attributes as in logfmt
	logfmtLog logFormat = "logfmt"
	jsonLog   logFormat = "json"
)

var logFormats = []string{string(textLog), string(logfmtLog), string(jsonLog)}

// logSettings are flags of every command, because teardown and check also rent or destroy machines.
type logSettings struct {
	format   logFormat
	level    slog.Level
	hasLevel bool // the command line names it
}

func checkLogFormat(value string) error {
	if !slices.Contains(logFormats, value) {
		return errors.New("write text, logfmt or json")
	}
	return nil
}

func checkLogLevel(value string) error {
	if new(slog.Level).UnmarshalText([]byte(value)) != nil {
		return errors.New("write debug, info, warn or error")
	}
	return nil
}

func (l *logSettings) setFormat(_ context.Context, _ *cli.Command, value string) error {
	l.format = logFormat(value)
	return nil
}

func (l *logSettings) setLevel(_ context.Context, _ *cli.Command, value string) error {
	l.hasLevel = true
	return l.level.UnmarshalText([]byte(value))
}

// apply sets the default logger, which the library and the providers use too.
func (l logSettings) apply(out io.Writer) {
	options := &slog.HandlerOptions{Level: l.level}
	switch l.format {
	case jsonLog:
		slog.SetDefault(slog.New(slog.NewJSONHandler(out, options)))
	case logfmtLog:
		slog.SetDefault(slog.New(slog.NewTextHandler(out, options)))
	case textLog:
		log.SetOutput(out)
		slog.SetLogLoggerLevel(l.level)
	}
}

// logDespiteLevel logs a line at the level info, even if the log leaves that level out.
func logDespiteLevel(text string) {
	_ = slog.Default().Handler().Handle(context.Background(), slog.NewRecord(time.Now(), slog.LevelInfo, text, 0)) // there is no other place for this error
}

// printFailure prints the error that ends the program. It keeps to the format of the log, so that a program
// which reads that does not drop its most important line.
func (l logSettings) printFailure(out io.Writer, err error) {
	if l.format == textLog {
		fmt.Fprintln(out, "provisiond:", display.Printable(err.Error()))
		return
	}
	slog.Error("the command has failed", "error", err)
}

// This file reads a log in JSON.

package fleettest

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// LogLine is a line of a JSON log.
type LogLine struct {
	Time                                                     time.Time
	Level, Msg, Machine, Address, Agent, Image, Group, Error string
	Billed                                                   time.Duration
	PricePerHour                                             float64
}

// LinesOf returns the lines of a JSON log that have a message. It skips what a command has printed.
func LinesOf(t *testing.T, log, message string) (lines []LogLine) {
	for text := range strings.Lines(log) {
		if strings.HasPrefix(text, "{") && strings.HasSuffix(text, "\n") {
			var line LogLine
			require.NoError(t, json.Unmarshal([]byte(text), &line), text)
			if line.Msg == message {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// This file reads the format in which the scripts write to the log of a machine.
//
// A machine has one log for its scripts and its command, so a reader that wants only the output of the command has to tell
// the two apart. The scripts end their own lines with a mark for that purpose. Machines outlive an upgrade of the service,
// so the mark and the sentences that are matched here are a protocol, and must not be reworded.

package shell

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// LineKind says where a line of a log comes from.
type LineKind int

// The kinds of lines.
const (
	OutputLine  LineKind = iota // from the command or its setup
	RoutineLine                 // from the scripts, about something that the status shows too
	NoticeLine                  // from the scripts, about a failed set-up or lost output
)

// ownMark is own_mark of files.sh, with the end of the line.
const ownMark = " [swactor]\n"

var (
	// seemsRoutine is a guess for the loaders, and for a script that does not mark its lines.
	seemsRoutine = regexp.MustCompile(`^(members: |curl: \(\d+\) )`)
	// failedPreparation matches the only sign that the exit status of a try is not that of its command.
	failedPreparation = regexp.MustCompile(`^members: the (setup has failed|files cannot be installed)`)
	// runStart matches the line with which the script begins a run. The number of a task's release is the time of its run.
	runStart = regexp.MustCompile(`^members: starting release \w+\.(\d+)\s`)
)

// LogReader classifies the lines of one log. It has to get each line once, in order, and with its newline. Its zero value is
// at the start of the log.
type LogReader struct {
	runBegan int64 // in milliseconds, or 0 before the first run
	hasMarks bool
}

// Read takes the next line.
func (r *LogReader) Read(line string) LineKind {
	isMarked := strings.HasSuffix(line, ownMark)
	switch {
	case strings.HasPrefix(line, "phonehome: "), isMarked && failedPreparation.MatchString(line):
		return NoticeLine
	case isMarked:
		r.hasMarks = r.hasMarks || strings.HasPrefix(line, "members: ") // the errors of curl are always marked
	case r.hasMarks || !seemsRoutine.MatchString(line):
		return OutputLine
	}
	if found := runStart.FindStringSubmatch(line); found != nil {
		if at, err := strconv.ParseInt(found[1], 10, 64); err == nil {
			r.runBegan = at
		}
	}
	return RoutineLine
}

// IsInRunBefore reports whether the last line belongs to a run of a task that began before a time. A machine that is kept
// has all its runs in one log.
func (r *LogReader) IsInRunBefore(t time.Time) bool {
	return r.runBegan != 0 && r.runBegan < t.UnixMilli()
}

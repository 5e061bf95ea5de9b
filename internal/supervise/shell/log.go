// This file reads the format in which the scripts write to the log of a machine.
//
// A machine has one log for its scripts and its command, so a reader that wants only the output of the command has to tell
// the two apart. In a task, the script of members ends its lines with a mark for that purpose. The lines of phonehome are
// known by their prefix. Machines outlive an upgrade of the service, so the mark and the sentences that are matched here are
// a protocol, and must not be reworded.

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
	OutputLine  LineKind = iota // from the command, its setup, or the installation of its files
	RoutineLine                 // any line of the scripts that is no notice
	NoticeLine                  // any line of phonehome, or one about a setup or an installation that has failed
)

// ownMark is own_mark of files.sh, with the end of the line.
const ownMark = " [swactor]\n"

var (
	// seemsRoutine is a guess for the loaders, and for a script that does not mark its lines. It is used only until the first
	// marked line of members.
	seemsRoutine = regexp.MustCompile(`^(members: |curl: \(\d+\) )`)
	// failedPreparation matches a failure before the command. Unless the line says that the command starts anyway, it is
	// the only sign that the exit status of the try is not that of the command.
	failedPreparation = regexp.MustCompile(`^members: the (setup has failed|files cannot be installed|program \S+ is no longer on the disk)`)
	// runStart matches the line with which the script begins a run. The number of a task's release is the start of its
	// run, in Unix milliseconds.
	runStart = regexp.MustCompile(`^members: starting release \w+\.(\d+)\s`)
)

// LogReader classifies the lines of one log. It has to get each line once, in order, and with its newline. Its zero value is
// at the start of the log.
type LogReader struct {
	runBegan int64 // in Unix milliseconds, or 0 before the first run
	hasMarks bool
}

// Read classifies the next line.
func (r *LogReader) Read(line string) LineKind {
	isMarked := strings.HasSuffix(line, ownMark)
	switch {
	case strings.HasPrefix(line, "phonehome: "), isMarked && failedPreparation.MatchString(line):
		return NoticeLine
	case isMarked:
		r.hasMarks = r.hasMarks || strings.HasPrefix(line, "members: ") // log_curl_error marks a line even where say does not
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

// IsInRunBefore reports whether the line last read belongs to a run that began before t. It is false before the first run.
// A machine that is kept has all the runs of its task in one log.
func (r *LogReader) IsInRunBefore(t time.Time) bool {
	return r.runBegan != 0 && r.runBegan < t.UnixMilli()
}

// This file reads durations as people write them.

package strictjson

import (
	"cmp"
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

// DurationPattern matches the texts of durations, for a JSON Schema. It checks the units, but not the numbers.
const DurationPattern = `^[ +-]*(0|([\d. ]+([nuµμm] *s|[smhd]))+( *0)?|[\d -]+:[\d ]+:[\d ]+) *$`

// CountsSeconds reports whether the integer of a key may also be written as a duration.
func CountsSeconds(key string) bool { return strings.HasSuffix(key, "Seconds") }

var (
	// clockForm is Slurm's [DAYS-]HOURS:MINUTES:SECONDS. A form with one colon is left out, because
	// "12:30" is minutes to Slurm, and hours to most people.
	clockForm = regexp.MustCompile(`^(?:(\d+)-)?(\d+):([0-5]\d):([0-5]\d)$`)
	daysForm  = regexp.MustCompile(`^(\d+(?:\.\d+)?)d(\d.*)?$`)
)

// parseDuration is like [time.ParseDuration], but also takes days of 24 hours, as in "2d" or "1d12h", and
// Slurm's "48:00:00" and "2-00:00:00".
func parseDuration(text string) (time.Duration, error) {
	if clock := clockForm.FindStringSubmatch(text); clock != nil {
		return addDays(cmp.Or(clock[1], "0"), clock[2]+"h"+clock[3]+"m"+clock[4]+"s")
	}
	if days := daysForm.FindStringSubmatch(text); days != nil {
		return addDays(days[1], cmp.Or(days[2], "0"))
	}
	return parseUnits(text)
}

var (
	errTooLong = errors.New("the duration is too long")
	unitsForm  = regexp.MustCompile(`^(\d+(\.\d+)?([nuµμm]s|[smh]))+$`)
)

// parseUnits is [time.ParseDuration], which has the same error for a text that is too long as for one that is none.
func parseUnits(text string) (time.Duration, error) {
	length, err := time.ParseDuration(text)
	if err != nil && unitsForm.MatchString(text) {
		return 0, errTooLong
	}
	return length, err
}

func addDays(days, rest string) (time.Duration, error) {
	hours, daysErr := parseUnits(days + "h")
	length, restErr := parseUnits(rest)
	if err := errors.Join(daysErr, restErr); err != nil {
		return 0, err
	}
	if hours > (math.MaxInt64-length)/24 {
		return 0, errTooLong
	}
	return 24*hours + length, nil
}

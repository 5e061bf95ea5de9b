package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestACheckThatFindsItselfGetsAWarning(t *testing.T) {
	mentions := func(faults []Fault) bool { return strings.Contains(fmt.Sprint(faults), "pgrep") }
	for check, want := range map[string]bool{
		"[pgrep, -f, app]":                      true,
		"[sh, -c, 'pgrep -u app -af server']":   true,
		"[pgrep, -x, app]":                      false,
		"[pgrep, -fx, app]":                     false,
		"[pgrep, -f, ^app]":                     false,
		"[sh, -c, 'pgrep app && test -f well']": false,
	} {
		text := head + fmt.Sprintf(withCommand["groups.w.healthCommand"], check)
		assert.Equal(t, want, mentions(parsed(t, text).Warnings()), check)
	}
}

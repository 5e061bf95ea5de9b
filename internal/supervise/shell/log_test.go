package shell

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestALogReaderTellsTheScriptsFromTheCommand(t *testing.T) {
	var r LogReader
	for _, line := range []struct {
		text string
		kind LineKind
	}{
		{"curl: (7) no route\n", RoutineLine},
		{"members: starting release a1.5000 [swactor]\n", RoutineLine},
		{"members: 3 have joined\n", OutputLine},
		{"curl: (7) no route\n", OutputLine},
		{"members: the setup has failed\n", OutputLine},
		{"members: the setup has failed [swactor]\n", NoticeLine},
		{"members: the files cannot be installed [swactor]\n", NoticeLine},
		{"members: the program a1 is no longer on the disk [swactor]\n", NoticeLine},
		{"phonehome: boot 2\n", NoticeLine},
	} {
		assert.Equal(t, line.kind, r.Read(line.text), line.text)
	}
	assert.True(t, r.IsInRunBefore(time.UnixMilli(5001)))
	assert.False(t, r.IsInRunBefore(time.UnixMilli(5000)))
}

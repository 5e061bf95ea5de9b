package daemon

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestArchivesMakeNoRoomForGarbage(t *testing.T) {
	for reason, c := range map[string]struct{ given, live, archives, want int64 }{
		"there is no archive":            {100, 80, 0, 100},
		"only the rest may double":       {100, 80, 32, 60},
		"the operator has set GOGC":      {400, 80, 32, 240},
		"the operator has turned it off": {-1, 80, 32, -1},
		"the archive is new":             {100, 10, 32, 25},
		"nothing was collected yet":      {100, 0, 1, 100},
	} {
		assert.Equal(t, c.want, gcPercent(c.given, c.live, c.archives), reason)
	}
}

package pieces

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestAPieceIsSharedOnlyWhileItIsInUse(t *testing.T) {
	buffer := make([]byte, Size)
	first := Intern(buffer)
	runtime.GC()
	assert.EqualValues(t, Size, BytesInUse())
	assert.Same(t, &first[0], &Intern(buffer)[0])
	buffer[Size-1] = 1
	assert.Equal(t, buffer, Intern(buffer))
	assert.Zero(t, first[Size-1], "the caller may reuse its buffer")

	assert.Eventually(t, func() bool {
		runtime.GC()
		return BytesInUse() == 0
	}, time.Minute, time.Millisecond)
}

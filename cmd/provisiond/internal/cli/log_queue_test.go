package cli

import (
	"io"
	"log"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestALogThatNobodyReadsHoldsNothingUpAndMarksItsGap(t *testing.T) {
	defer log.SetOutput(log.Writer())
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		q := &logQueue{out: writer}
		log.SetOutput(q)
		log.Print("first")
		synctest.Wait()
		log.Print(strings.Repeat("x", maxQueuedLog))
		log.Print("dropped")
		go func() {
			q.flush(t.Context())
			writer.Close()
		}()
		text, err := io.ReadAll(reader)
		require.NoError(t, err)
		lines := strings.Split(string(text), "\n")
		require.Equal(t, 4, len(lines))
		assert.Contains(t, lines[0], "first")
		assert.Regexp(t, "left out.* lines=1$", lines[2])
	})
}

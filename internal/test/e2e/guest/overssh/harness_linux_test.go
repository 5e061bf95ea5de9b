package overssh

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A reboot stops and continues every process of the machine, including a test's script.
func TestScriptThatIsStoppedAndContinuedReturns(t *testing.T) {
	s := newService(t, "root")
	s.start()
	s.ready()
	require.Equal(t, "continued", s.run(`(until grep -q stopped /proc/$$/status; do sleep 0.1; done; sleep 1; kill -CONT $$) &
		kill -STOP $$; echo continued`))
}

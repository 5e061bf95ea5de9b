// Package fixedtimer lets provisiond ask package phonehome for a timer that nothing renews. It is for a machine that is
// only tried out, and so has no task whose deadline could set one.
package fixedtimer

import (
	"maps"
	"time"
)

// Variable has the lifetime in the Env of a BootSpec. The agent does not get it.
const Variable = "PHONEHOME_FIXED_TIMER"

// With returns a copy of env that asks for the timer.
func With(env map[string]string, lifetime time.Duration) map[string]string {
	timed := make(map[string]string)
	maps.Copy(timed, env)
	timed[Variable] = lifetime.String()
	return timed
}

// In returns the lifetime that env asks for, if it does.
func In(env map[string]string) (lifetime time.Duration, ok bool) {
	lifetime, err := time.ParseDuration(env[Variable])
	return lifetime, err == nil
}

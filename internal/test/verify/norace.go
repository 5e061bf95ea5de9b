//go:build !race

package verify

// Race reports whether the race detector is on. Code then takes about ten times
// as long and needs more memory.
const Race = false

// This file lets the wrappers of a backend pass on that it is a simulation.

package seam

// IsSimulated reports whether the machines of a backend or a provider exist only in memory, so that a crash leaks nothing.
func IsSimulated(backend any) bool {
	simulator, ok := backend.(interface{ Simulated() bool })
	return ok && simulator.Simulated()
}

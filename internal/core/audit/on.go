//go:build audit

package audit

// Enabled is true in builds with the tag audit.
const Enabled = true

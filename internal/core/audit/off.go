//go:build !audit

// Package audit says whether a build checks the invariants of a cluster after each pass.
package audit

// Enabled is true in builds with the tag audit.
const Enabled = false

//go:build proof

package verify

// Proof reports whether the tests are built with the tag proof.
const Proof = true

// Package scenario runs scenario files. A scenario file is a short text that
// drives the real driver and executor over the fake backend in virtual time and
// states what must hold. See testdata/scenarios/README.md for the language.
package scenario

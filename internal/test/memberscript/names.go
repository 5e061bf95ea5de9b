// This file spares the tests of a script a second import.

package memberscript

import "github.com/swactor/provisioning/internal/supervise/scriptmodel"

// The types of the model.
type (
	Report = scriptmodel.Report
	Round  = scriptmodel.Round
)

// The constants of the model.
const (
	Interval       = scriptmodel.Interval
	Passed         = scriptmodel.Passed
	Failed         = scriptmodel.Failed
	HandoverFailed = scriptmodel.HandoverFailed
	HandoverDone   = scriptmodel.HandoverDone
)

// Read is [scriptmodel.Read].
func Read(text string) scriptmodel.Answer { return scriptmodel.Read(text) }

// This file starts the checkout on what a power cut has left of the deploy in deploy_test.go.

package compat

import (
	"syscall"
	"testing"

	"github.com/swactor/provisioning/phonehome/localmachine"
)

// deployRecords has a pattern for each record that the sample is kept for.
var deployRecords = map[string]string{
	"shape":                            `"keeperSizes":.*"heldAtZero":\["archive"`,
	"memo/members/db/state":            `"home":"none"`,
	"memo/members/render/task":         `"done":\{"1":`,
	"memo/members/dropped/task":        `"canceled":true`,
	"memo/members//programs/web/state": `"rolling":true,"trial":"change"`,
}

func TestRecordDeploySample(t *testing.T) {
	l := newProgramLab(t, deployFile)
	l.checkout = l.release
	l.beginDeploy()
	l.awaitHalfDeployed()
	l.stop(syscall.SIGKILL)
	l.power((*localmachine.Provider).SwitchOff, deploySlots...)
	l.expectRecords(deployRecords)
	l.saveSample("app", "web", "api", "results")
}

func TestDeploySample(t *testing.T) {
	l := newProgramLab(t, "")
	l.loadSample(deployRecords)
	inSetup, behindSetup := l.inTurns("web")
	started, behindStart := l.inTurns("api")
	choices := l.choices()
	l.start(l.checkout)
	l.accept(deploySlots...)
	l.power((*localmachine.Provider).SwitchOn, deploySlots...)

	l.awaitStart("db-0", 3, "founding=0", "data=rows", "token=secret")
	l.awaitRestart("db-0", 3)
	l.awaitStart("archive-0", 2, "founding=0", "data=rows")
	l.awaitRestart("archive-0", 2)
	l.awaitStart("render-0", 3, "index=0", "count=2")
	l.finishRender(3)
	l.finishDeploy()
	for slot, history := range map[string][]string{
		inSetup:     {"setup=first", "page=first", "setup=web", "setup=web", "page=web"}, // the power cut has ended the setup
		behindSetup: {"setup=first", "page=first", "page=first", "setup=web", "page=web"},
		started:     {"setup=first", "page=first", "setup=api", "page=api", "page=api"},
		behindStart: {"setup=first", "page=first", "page=first", "setup=api", "page=api"},
	} {
		l.expectHistory(slot, history...)
		l.awaitRestart(slot, len(history))
	}
	l.expectSteady()
	l.stop(syscall.SIGKILL)
	same(t, "choices", choices, l.choices())
}

//go:build linux && planted

package statedirs

import (
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/planted"
)

func TestPlanted(t *testing.T) {
	planted.Check(t,
		planted.Break{
			Name: "the store's choices of user data get another name",
			Dir:  "cmd/provisiond/internal/fleet", Old: `"provisiond/choices"`, New: `"provisiond/chosen"`,
			Run: "TestTakeover/b6ea7df5-tasks-2", Prints: `is disturbed`,
		},
		planted.Break{
			Name: "a field of the members' reports gets another name",
			Dir:  "members", Old: `form.Get("exits")`, New: `form.Get("exit_count")`,
			Run: "TestTakeover/85e4f813-cluster-1", Prints: `the service understands the scripts of the release`,
		},
	)
}

const (
	fleet    = "cmd/provisiond/internal/fleet"
	statedir = "cmd/provisiond/internal/statedir"
)

// Some breaks show only by a wait that never ends, and the others are quick.
var impatient = []string{"-patience=90s"}

func TestPlantedInNewFiles(t *testing.T) {
	const choices, tryout, renamedRun = "TestTakeover/0b19f77b-choices", "TestStopped/0b19f77b-tryout", "TestStopped/0b19f77b-renamed-run"
	for name, breaks := range map[string][]planted.Break{
		"first": {
			{Name: "git", Dir: fleet, Old: `json:"git,`, New: `json:"rule,`, Run: choices, Prints: `web-0 has had 4 starts`},
			{Name: "withheld", Dir: statedir, Old: `"withheld.json"`, New: `"former.json"`, Run: choices, Prints: `files=old-token,page`},
			{Name: "outputs", Dir: statedir, Old: `= "outputs"`, New: `= "results"`, Run: choices, Prints: `slot 0 of render has its output`},
			{Name: "prompt", Dir: "members", Old: `"swactor_prompt=1`, New: `"swactor_hurry=1`, Run: choices, Prints: `prompts the loop`},
			{Name: "timer", Dir: "members/scripts", Old: "1<>.swactor-timer", New: "1<>.swactor-request", Run: choices, Prints: `the timer has taken a request`},
			{Name: "tryout-store", Dir: statedir, Old: `"check.db"`, New: `"tryout.db"`, Run: tryout, Prints: `the machine of the tryout is given back`},
			{Name: "last-run", Dir: statedir, Old: `= "run" `, New: `= "last-run" `, Run: renamedRun, Prints: `"check" exits with 0, want 1`},
		},
		"second": {
			{Name: "images", Dir: fleet, Old: `"provisiond/images"`, New: `"provisiond/pinned"`, Run: choices, Prints: `no available AMI`},
			{Name: "tryout-identity", Dir: statedir, Old: `= "check" `, New: `= "tryout" `, Run: tryout, Prints: `"teardown -yes" exits with`},
			{Name: "place-in-git", Dir: statedir, Old: `shelfName = "provisiond"`, New: `shelfName = "fleets"`, Run: renamedRun, Prints: `"check" exits with 0, want 1`},
			{Name: "link-port", Dir: "cmd/provisiond/internal/config", Old: "127.0.0.1:8481", New: "127.0.0.1:8482", Run: "TestStopped/0b19f77b-link", Prints: `"reload" exits with 1, want 0`},
		},
	} {
		for i := range breaks {
			breaks[i].Flags = impatient
		}
		t.Run(name, func(t *testing.T) { planted.CheckTogether(t, breaks...) })
	}
}

// This file says which tests of the release run.

package main

import "path"

// A suite is a choice among the tests of one package.
type suite struct {
	dir  string
	only string // a regular expression for top-level tests; "" means all
}

// fullSuites leaves out the searches, the judge and what needs servers. A package that has moved has its path in the
// checkout. The black-box tests have the paths of the release: no code lies beside them, so they run where they were.
var fullSuites = []suite{
	{dir: "."},
	{dir: "members"},
	{dir: "members/memberstest"},
	{dir: "members/internal/gang"},
	{dir: "members/internal/group"},
	{dir: "members/internal/machine"},
	{dir: "members/internal/permit"},
	{dir: "members/internal/quorum"},
	{dir: "members/internal/task"},
	{dir: "clusters"},
	{dir: "internal/format/archive"},
	{dir: "internal/conditions/assess"},
	{dir: "internal/supervise/bootlog"},
	{dir: "clusters/internal/outage"},
	{dir: "internal/supervise/outputs"},
	{dir: "internal/format/pieces"},
	{dir: "agents/internal/shipping"},
	{dir: "internal/core/turns"},
	{dir: "internal/test/sim/scenario"},
	{dir: "internal/test/blackbox"},
	{dir: "internal/test/blackbox/abuse"},
	{dir: "internal/test/blackbox/capacity"},
	{dir: "internal/test/blackbox/cluster"},
	{dir: "internal/test/blackbox/deploys"},
	{dir: "internal/test/blackbox/embedding"},
	{dir: "internal/test/blackbox/fleet"},
	{dir: "internal/test/blackbox/leaving"},
	{dir: "internal/test/blackbox/protection"},
	{dir: "internal/test/blackbox/rollouts"},
	{dir: "internal/test/blackbox/tasks"},
	{dir: "internal/test/blackbox/timers"},
	{dir: "internal/test/blackbox/together"},
	{dir: "internal/test/blackbox/trouble"},
	{dir: "internal/test/blackbox/wayback"},
	{dir: "internal/test/blackbox/wiring"},
	{dir: "agents"},
	{dir: "pool"},
	{dir: "service"},
	{dir: "sharedlist"},
	{dir: "status"},
	{dir: "phonehome"},
	{dir: "phonehome/localmachine"},
	{dir: "contrib/ec2"},
	{dir: "contrib/sshboot/sshlink"},
	{dir: "cmd/provisiond"},
	{dir: "cmd/provisiond/internal/cli"},
	{dir: "cmd/provisiond/internal/config"},
	{dir: "cmd/provisiond/internal/fleet"},
	{dir: "cmd/provisiond/internal/packing"},
	{dir: "cmd/provisiond/internal/shelltext"},
	{dir: "cmd/provisiond/internal/statedir"},
}

// shortSuites are the part of fullSuites that CI can afford.
var shortSuites = []suite{
	{dir: "members", only: "Trace"},
	{dir: "clusters"},
	{dir: "internal/test/sim/scenario"},
	{dir: "internal/test/blackbox"},
	{dir: "internal/test/blackbox/deploys", only: "TestAProxyNeverHasAServer"},
}

func chooseSuites(dirs []string, only string, short bool) []suite {
	var chosen []suite
	switch {
	case len(dirs) > 0:
		for _, dir := range dirs {
			chosen = append(chosen, suite{dir: path.Clean(dir)})
		}
	case short:
		chosen = append(chosen, shortSuites...)
	default:
		chosen = append(chosen, fullSuites...)
	}
	if only != "" {
		for i := range chosen {
			chosen[i].only = only
		}
	}
	return chosen
}

//go:build linux

package documented

// breaks lists what the checkout deliberately breaks of the frozen release.
var breaks = []deliberateBreak{
	{
		changelog: "`Edition`, `Retained`, `RestartUnhealthy` or `SkipReports` in a `members.Group`",
		names:     []string{"members.Group.Edition", "members.Group.Retained", "members.Group.RestartUnhealthy", "members.Group.SkipReports"},
		steps: []edit{
			{"members/example_test.go", ", Edition: 3", ""},
			{"members/example_task_linux_test.go", ", Edition: 3", ""},
		},
	},
	{
		changelog: "`ClusterDriver.Progress` or `ObservedGeneration`",
		names:     []string{"provisioning.ClusterDriver.Progress", "provisioning.ClusterDriver.ObservedGeneration"},
	},
	{
		changelog: "`JournalSchema`",
		names:     []string{"provisioning.JournalSchema"},
	},
	{
		changelog: "`status.HandlerWithActions` or `Page.ShowWaits`",
		names:     []string{"status.HandlerWithActions", "status.Page.ShowWaits"},
	},
	{
		changelog: "`Strict` in a `fakebackend.Subject` or a `providertest.Subject`",
		names:     []string{"fakebackend.Subject.Strict", "providertest.Subject.Strict"},
		steps:     []edit{{"example_test.go", "Strict:  true, // otherwise a few cases only warn", ""}},
	},
	{
		changelog: "`gitea.New`, `gitea.Config` or `gitea.System`",
		names:     []string{"gitea.New", "gitea.Config", "gitea.System"},
	},
	{
		changelog: "`slurm.BootConfigless`",
		names:     []string{"slurm.BootConfigless"},
	},
	{
		changelog: "`remote.Answers`, `Input`, `Shell`, `Conn.Cut` or `providertest.Readme`",
		names:     []string{"remote.Answers", "remote.Input", "remote.Shell", "remote.Conn.Cut", "providertest.Readme"},
	},
}

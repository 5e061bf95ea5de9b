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
		// The examples of the providers need this step too, but the suite only compiles them.
		changelog: "a `Controller` without a `Store`",
		steps: []edit{
			addNoStore("example_backend_test.go", "ControllerConfig{\n\t\tBackend: backend,"),
			addNoStore("examples/processes/main.go", "Backend: b,"),
			addNoStore("members/example_task_linux_test.go", "Backend: backend,"),
			addNoStore("phonehome/localmachine/example_test.go", "Backend: backend,"),
		},
	},
	{
		changelog: "no `DrainTimeout` or `MaxRestartDelay`",
		steps: []edit{
			{"example_test.go", "fakebackend.Drainer{Backend: fake},", "fakebackend.Drainer{Backend: fake}, Retry: provisioning.RetryPolicy{DrainTimeout: time.Hour},"},
		},
	},
	{
		changelog: "`Retained` in a `ControllerConfig`",
		names:     []string{"provisioning.ControllerConfig.Retained"},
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
	{
		changelog: "`RequireSetup` in a `phonehome.Config`",
		names:     []string{"phonehome.Config.RequireSetup"},
		steps:     []edit{{"docs/boot.md", "home.RequireSetup = true", ""}},
	},
	{
		changelog: "`DeleteDisks` or `RequireIMDSv2` in the `Config` of `contrib/ec2`",
		names:     []string{"ec2provisioning.Config.DeleteDisks", "ec2provisioning.Config.RequireIMDSv2"},
		steps: []edit{
			{"contrib/ec2/README.md", " DeleteDisks: true,", ""},
			{"contrib/ec2/README.md", " RequireIMDSv2: true,", ""},
			{"contrib/ec2/README.md", "RequireIMDSv2:   true,", ""},
			{"contrib/ec2/example_test.go", " DeleteDisks: true,", ""},
			{"contrib/ec2/example_test.go", " RequireIMDSv2: true,", ""},
			{"docs/boot.md", " DeleteDisks: true,\n\tRequireIMDSv2: true", ""},
			{"examples/runners/README.md", "DeleteDisks:   true,", ""},
			{"examples/runners/README.md", "RequireIMDSv2: true,", ""},
		},
	},
	{
		changelog: "a setup outside a quorum that is slow", // an empty list now differs from none, so JSON keeps it
		names:     []string{"members.Program.SetupInputs"},
	},
	{
		changelog: "a call of `Watch` in `contrib/vsphere`",
		names:     []string{"vsphereprovisioning.Provider.Watch"},
	},
	{
		changelog: "`EndLeftovers` in an `agents.Config`",
		names:     []string{"agents.Config.EndLeftovers"},
	},
}

// addNoStore returns the edit that sets the Store of a ControllerConfig after another of its fields.
func addNoStore(file, after string) edit {
	return edit{file, after, after + " Store: provisioning.NoStore,"}
}

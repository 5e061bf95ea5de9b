//go:build linux

package documented

// breaks lists what the checkout deliberately breaks of the frozen release.
var breaks = []deliberateBreak{
	{
		changelog: "`Strict` in a `fakebackend.Subject` or a `providertest.Subject`",
		names:     []string{"fakebackend.Subject.Strict", "providertest.Subject.Strict"},
		steps:     []edit{{"example_test.go", "Strict:  true,", ""}},
	},
	{
		changelog: "`gitea.New`, `gitea.Config` or `gitea.System`",
		names:     []string{"gitea.New", "gitea.Config", "gitea.System"},
	},
	{
		changelog: "`remote.Answers`, `Input`, `Shell`, `Conn.Cut` or `providertest.Readme`",
		names:     []string{"remote.Answers", "remote.Input", "remote.Shell", "remote.Conn.Cut", "providertest.Readme"},
	},
}

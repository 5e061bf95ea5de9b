//go:build linux

package documented

// breaks lists what the checkout deliberately breaks of the frozen release.
var breaks = []deliberateBreak{
	{
		changelog: "`gitea.New`, `gitea.Config` or `gitea.System`",
		names:     []string{"gitea.New", "gitea.Config", "gitea.System"},
	},
	{
		changelog: "`remote.Answers`, `Input`, `Shell`, `Conn.Cut` or `providertest.Readme`",
		names:     []string{"remote.Answers", "remote.Input", "remote.Shell", "remote.Conn.Cut", "providertest.Readme"},
	},
}

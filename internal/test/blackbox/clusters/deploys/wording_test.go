// This file tests that the messages of a manager name functions and fields, because its user has no commands and no keys.

package deploys

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

func TestAFailedDeployNamesTheFunctionThatEndsIt(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("bad", fails)
		w.settle(groups{"db": servers(2, "v1")})
		w.apply(groups{"db": servers(2, "bad")})
		time.Sleep(3 * time.Minute)
		const advice = `The log of db-\d \(see Logs.Read\) shows why. Correct or undo the edit, then use Manager.Apply\.`
		assert.Regexp(t, advice, w.conditionOf("db").Message)

		w.Start()
		time.Sleep(3 * time.Minute)
		assert.Contains(t, w.conditionOf("db").Message, "then use Manager.Apply", "after a restart of the service")
		w.settle(groups{"db": servers(2, "v1")})
	})
}

func TestAFailedRestartNamesTheFunctionThatRepeatsIt(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(2, "v1")})
		c := w.wait()
		w.define("v1", fails)
		require.NoError(t, members.Restart(t.Context(), c, "db"))
		time.Sleep(3 * time.Minute)
		assert.Equal(t, condition.RestartFails, w.conditionOf("db").Reason)
		assert.Contains(t, w.conditionOf("db").Message, "Correct that, then use members.Restart.")
	})
}

func TestTheOutputOfAHookIsQuotedAsItWasPrinted(t *testing.T) {
	const output = `try "reload db" or raise bootTimeout`
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(1, "v1"), "proxy": users(1, "proxy", "render")})
		w.define("render", func(_ context.Context, p *process) bool {
			_, err := io.WriteString(p, output+"\n")
			assert.NoError(t, err)
			return false
		})
		w.apply(groups{"db": servers(2, "v1"), "proxy": users(1, "proxy", "render")})
		time.Sleep(10 * time.Minute)
		assert.Contains(t, w.conditionOf("proxy").Message, output)
		assert.Contains(t, w.conditionOf("proxy").Message, "The log of proxy-0 (see Logs.Read) shows more")
	})
}

func TestARestingGangNamesWhatEndsItsRest(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Cloud.SetQuota(1)
		w.apply(groups{"ranks": group(2, "rank", clusterworld.Gang)})
		time.Sleep(4 * time.Minute)
		assert.Contains(t, w.concernTexts("ranks"), "or until you call members.EndRest; Group.MaxRest limits such a rest")
	})
}

func TestARemedyNamesTheFieldForSwitchover(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		db := group(1, "db", clusterworld.Quorum)
		w.settle(groups{"db": db})
		db.Machines.Shape.Image = "new"
		w.apply(groups{"db": db})
		time.Sleep(3 * time.Minute)
		require.Equal(t, condition.NoSpareMember, w.conditionOf("db").Reason)
		assert.Contains(t, w.conditionOf("db").Remedies[0].Text, "turn Group.Switchover on")
	})
}

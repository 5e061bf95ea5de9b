package phonehome

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/reboot"
	"github.com/swactor/provisioning/internal/supervise/relay"
)

func init() { reboot.Register("survivor", "the later loader") }

// followSurvivor returns a new process that follows a machine whose agent starts at every boot.
func followSurvivor(t *testing.T) *followed {
	b, err := New(addressless{}, config)
	require.NoError(t, err)
	f := &followed{Backend: b}
	require.NoError(t, b.Follow(t.Context(), p.FollowRequest{Key: key, Swactor: "a",
		Spec: p.LogicalNodeSpec{Boot: p.BootSpec{StartSwactorCommand: "sh", Args: []string{"-c", "the first loader", "survivor"}}},
		Sink: p.BootstrapSink{Deliver: func(o p.Observation) { f.told = append(f.told, o.Kind) }}}))
	return f
}

func TestTheOrderForEveryBootIsRepeatedUntilItHasAResult(t *testing.T) {
	f := followSurvivor(t)
	require.Equal(t, "run", f.report("starting&boot=1&every_boot=no&waits=cloud-init"), "cloud-init would run the script in this boot")
	for _, state := range []string{"starting", "starting", "ready"} { // an earlier release may have let it start unarmed
		order := f.report(state + "&boot=1&every_boot=no")
		require.Regexp(t, `(?s)^every-boot\n.*'the later loader'.*\nrequire_setup=\n.*\n# end of the next boot$`, order)
		require.NotContains(t, order, "the first loader")
	}
	require.Equal(t, "run", f.report("ready&boot=1&every_boot=done"))
	require.Equal(t, "run", follow(t, config).report("starting&boot=1&every_boot=no"), "other agents serve one boot")
}

func TestAMachineThatCannotBeArmedRunsWithAWarning(t *testing.T) {
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	f := followSurvivor(t)
	for range 2 {
		require.Equal(t, "run", f.report("ready&boot=1&every_boot=no-cloud-init"))
	}
	require.Equal(t, 1, strings.Count(log.String(), "it has no cloud-init"))
	require.Contains(t, f.RebootFailures()[key], "it has no cloud-init")
}

func TestTheLoopOfAnEarlierReleaseIsArmedOnlyWithConsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := followSurvivor(t)
		require.Equal(t, "run", f.report("ready&boot=1"))

		r, caller := relay.AskCaller(request(config.Credential(key), ""))
		_, ok := f.Authenticate(r)
		require.True(t, ok)
		caller.Consent.Give("the prologue, ")
		require.Regexp(t, `(?s)^arm\n.*'the prologue, the later loader'`, f.report("ready&boot=1"))
		require.Equal(t, "run", f.report("ready&boot=1&arm=done"))

		check := func() error { return f.CheckNode(t.Context(), p.CheckNodeRequest{Key: key}) }
		require.NoError(t, check(), "it is not a stopped machine")
		time.Sleep(time.Minute)
		require.ErrorIs(t, check(), errSilent)
		require.Equal(t, "run", f.report("starting&boot=2&every_boot=done&boot_id=x"))
		require.NoError(t, check())
	})
}

func TestEachBootMayEndWithAnExit(t *testing.T) {
	f := followSurvivor(t)
	const later = "&boot=2&every_boot=done&boot_id="
	f.report("ended&status=137" + later + "x")
	require.Len(t, f.told, 1)
	require.Equal(t, "run", f.report("starting"+later+"y"))
	require.Equal(t, "wait", f.report("ended&status=137"+later+"x"), "a late report")
	require.Equal(t, "run", f.report("ready"+later+"y"))
	require.Len(t, f.told, 1)
	f.report("ended&status=137" + later + "y")
	require.Equal(t, []p.ObservationKind{p.NodeLost, p.NodeLost}, f.told)
}

func TestALoopWithoutAGuardIsArmedAgainOnlyIfItsDiskHasRoom(t *testing.T) {
	const report = "ready&boot=1&every_boot=done"
	f := followSurvivor(t)
	consent := &f.nodes[key.Token()].consent
	consent.Give("")
	require.Equal(t, "run", f.report(report+"&guarded=1"))
	require.False(t, consent.AwaitsRoom())
	require.Equal(t, "run", f.report(report))
	require.True(t, consent.AwaitsRoom())
	consent.ConfirmRoom()
	require.Regexp(t, `^arm\nwoken_for=every-boot\n`, f.report(report))
	require.Equal(t, "run", f.report(report+"&arm=done"))
	require.False(t, consent.AwaitsRoom())
	require.Empty(t, f.RebootFailures())
}

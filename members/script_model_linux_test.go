//go:build scripts

package members

import (
	"maps"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// Both get the same answers, and have to come to the same report. So a new field of the script fails here until the model has it.
func TestScript_AgreesWithItsModel(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: shellWords(gate + `rm -f "$OUT/open"; exit 7`)}, nil)
		model, details := scriptmodel.State{}, scriptmodel.Details{HooksOf: digest, CheckOf: digest}
		// step takes the lines of an answer, or "" for none. event may be nil.
		step := func(what, lines string, event func()) {
			answer := ""
			if lines != "" {
				answer = "order=run\nversion=1-a\nlist='db 0 1 host up\n'\nsecrets=\nswactor_rules='whole-try own-directory'\n" +
					"swactor_program=" + digest + "\n" + lines + "\n# end\n"
			}
			if r.answer(answer, answer == ""); event != nil {
				event()
			}
			model.Hear(answer)
			if model.MustStop(nil) {
				model.BeginStop(time.Now())
				model.FinishStop()
			} else if model.MayStart(digest, model.Release != "") {
				model.Start()
				model.Check(true)
				details.Cause = ""
			}
			model.Applied, model.Unsent = model.Have, model.Unsent && model.Running
			want, err := url.ParseQuery(model.Encode(&details))
			require.NoError(t, err)
			require.EventuallyWithT(t, func(c *assert.CollectT) {
				assert.Equal(c, lastingFields(want), lastingFields(r.next()))
			}, time.Minute, time.Millisecond, what)
		}
		reboot := func() { r.cutPower(); model.BeginBoot() }
		exit := func() { r.write("open", ""); model.NoteExit(7, time.Now()); details.Cause = "exit" }

		step("it has nothing to start", "order=run", nil)
		step("it starts", "swactor_release=a", nil)
		step("it starts alone after a reboot", "", reboot)
		step("it stops", "order=stop\nversion=2-b", nil)
		step("it starts with secrets", "swactor_release=b\nsecrets=A=b", nil)
		step("it needs them after a reboot", "", reboot)
		step("it starts a round", "next=1-a\nswactor_outputs=x", nil)
		step("it needs an order after an exit", "", exit)
	})
}

// lastingFields leaves out the fields that are empty, or depend on the moment.
func lastingFields(report url.Values) url.Values {
	report = maps.Clone(report)
	maps.DeleteFunc(report, func(name string, values []string) bool {
		return values[0] == "" || name == "clock" || name == "exited_at"
	})
	return report
}

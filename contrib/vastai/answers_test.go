package vastprovisioning

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/vastai/internal/vasttest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// state is what a list says about a machine.
type state struct{ actual, intended, message string }

func (s state) apply(server *vasttest.Server, id int64) {
	server.SetStatus(id, s.actual)
	server.SetField(id, "intended_status", s.intended)
	server.SetField(id, "status_msg", s.message)
}

var (
	onBrokenHost     = state{"created", "running", "Error response from daemon: OCI runtime create failed"}
	outbidAfterStart = state{"exited", "stopped", "success, running"}
)

// reply is the refusal of a call or, if it has no status, the state of the machine after a successful create.
type reply struct {
	status int
	body   string
	state  state
}

func refusal(status int, body string) reply { return reply{status: status, body: body} }

func whileLoading(message string) reply { return reply{state: state{"loading", "running", message}} }

const (
	createReference = "api-reference/openapi/yaml/create_instance.yaml of https://github.com/vast-ai/docs"
	selfTest        = "vastai/cli/self_test/runtime_diagnostics.py of https://github.com/vast-ai/vast-cli"
)

var vastAnswers = answers.Table[reply]{
	Answers: map[answers.Entry][]answers.Answer[reply]{
		answers.MissingImage:   answers.From(selfTest, whileLoading("manifest unknown"), reply{state: state{"loading", "stopped", "manifest unknown"}}),
		answers.ForbiddenImage: answers.From(selfTest, whileLoading("Error response from daemon: pull access denied")),
		// Another host may have the right processor. TestOnlyABadImageHaltsARollout has an image that fits none.
		answers.WrongArchitecture: {{Form: whileLoading("no matching manifest for linux/amd64"), Source: selfTest, Means: answers.SoldOut}},
		answers.BadCredentials:    answers.From(createReference, refusal(401, `{"success": false}`)),
		answers.NotPermitted:      answers.From(createReference, refusal(403, `{"success": false, "error": "invalid_args"}`)),
		answers.WrongSetting:      answers.From(createReference, refusal(400, `{"success": false, "error": "invalid_args"}`)),
		answers.Shortage: answers.From(createReference,
			refusal(410, `{"success": false, "error": "no_such_ask"}`),
			refusal(404, `{"success": false, "error": "invalid_args", "msg": "error 404/3603: no_such_ask"}`)),
		answers.Eviction: slices.Concat(
			answers.From("the fields of a machine that a user recorded when it was outbid on 2026-11-01", reply{state: outbidAfterStart}),
			answers.From(answers.Assumed, reply{state: state{"loading", "stopped", "Pulling fs layer"}}, reply{state: state{"stopped", "stopped", ""}})),
		answers.Quota:         answers.From(answers.Assumed, refusal(400, `{"success": false, "error": "insufficient_credit"}`)),
		answers.RateLimit:     answers.From("https://docs.vast.ai/api-reference/rate-limits-and-errors", refusal(429, vasttest.TooFrequent)),
		answers.InternalError: answers.From(answers.Assumed, refusal(502, "")),
		answers.BrokenHost:    answers.From(selfTest, reply{state: onBrokenHost}),
		answers.AlreadyGone:   answers.From("the reference for a destroy in https://github.com/vast-ai/docs", refusal(404, `{"success": false, "error": "no_such_instance"}`)),
	},
	NoneKnown: map[answers.Entry]string{
		answers.ImageTooLarge: "no answer is known that tells it from a host whose own disk is full",
		answers.MissingType:   "a search for a GPU that does not exist finds no offer, as in a shortage",
		answers.UnfitType:     "an image that needs a newer driver fails only on some hosts, so it counts as a broken host",
		answers.Quota:         "the reference for a create does not list the answer for a lack of credit",
		answers.FullNetwork:   "a machine has no address of its own",
		answers.InternalError: "the reference for a create lists none",
	},
}

func TestAnswers(t *testing.T) {
	answers.Check(t, vastAnswers, func(t *testing.T, means providertest.Meaning, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			server, group := newServer(200), group
			server.SetLimited(false) // the controller's time does not refill the limits
			group.Shape.Interruptible = true
			providertest.CheckAnswer(t, means, wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPut && answer.status != 0 {
					server.Fail(r.Method, answer.status, answer.body)
				}
				server.ServeHTTP(w, r)
				for _, made := range server.Instances() {
					answer.state.apply(server, made.ID)
					// If one image failed on all hosts, the provider would rightly blame the image.
					server.SetField(made.ID, "image_uuid", made.Label)
				}
			}), Config{}), group)
			require.Empty(t, server.Instances())
		})
	}, func(t *testing.T, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			server := newServer(1)
			answers.RequireGone(t, wired(t, server, Config{}), group.Shape, func(lease provisioning.ProviderLeaseID) {
				server.Remove(idOf(lease))
				server.Fail(http.MethodDelete, answer.status, answer.body)
			})
			require.Zero(t, server.Faults(http.MethodDelete))
		})
	})
}

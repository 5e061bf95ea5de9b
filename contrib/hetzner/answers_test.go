package hetznerprovisioning

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// apiError is an answer of Hetzner.
type apiError struct {
	status        int
	code, message string
}

// inAction is the status of an answer that comes after a successful create, as the error of its action.
const inAction = 0

func (e apiError) write(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(e.status)
	fmt.Fprintf(w, `{"error": {"code": %q, "message": %q}}`, e.code, e.message)
}

// reply is an answer to a create in a location.
type reply struct {
	apiError
	location string
}

func anywhere(status int, code, message string) reply {
	return reply{apiError: apiError{status, code, message}}
}

const (
	errorCodes = "hcloud/error.go of https://github.com/hetznercloud/hcloud-go"
	measured   = "the measurements in https://github.com/webcodingcat/hlab"
)

var unsupportedLocation = apiError{422, "invalid_input", "unsupported location for server type"}

var hetznerAnswers = answers.Table[reply]{
	Answers: map[answers.Entry][]answers.Answer[reply]{
		answers.MissingImage: slices.Concat(
			answers.From(measured, anywhere(422, "invalid_input", "image not found")),
			answers.From(answers.Assumed, anywhere(404, "not_found", "image not found"))),
		answers.WrongArchitecture: answers.From("https://github.com/JonasProgrammer/docker-machine-driver-hetzner/issues/105",
			anywhere(422, "invalid_input", "image has incompatible architecture")),
		answers.MissingType: slices.Concat(
			answers.From("https://github.com/roots/trellis-cli/issues/622", reply{unsupportedLocation, "ash"}), // the catalog lacks the type there
			answers.From(measured, anywhere(404, "not_found", "server type not found"))),
		answers.UnfitType:      answers.From(errorCodes, anywhere(422, "invalid_server_type", "")),
		answers.BadCredentials: answers.From(errorCodes, anywhere(401, "unauthorized", "")),
		answers.NotPermitted:   answers.From(errorCodes, anywhere(403, "forbidden", ""), anywhere(423, "resource_locked", "")),
		answers.WrongSetting:   answers.From(measured, anywhere(404, "not_found", "SSH key not found")),
		answers.Shortage: slices.Concat(
			answers.From("https://github.com/vitobotta/hetzner-k3s/issues/204", anywhere(412, "resource_unavailable", "error during placement")),
			answers.From("change 16 of https://github.com/paperclipinc/karpenter-provider-hetzner", // the catalog lists the type there
				reply{unsupportedLocation, "nbg1"}, reply{apiError: unsupportedLocation}),
			answers.From(errorCodes,
				anywhere(inAction, "placement_error", ""), anywhere(inAction, "maintenance", ""), anywhere(inAction, "no_space_left_in_location", ""))),
		answers.Quota:         answers.From(errorCodes, anywhere(403, "resource_limit_exceeded", "")),
		answers.FullNetwork:   answers.From(errorCodes, anywhere(409, "no_subnet_available", "")),
		answers.RateLimit:     answers.From(errorCodes, anywhere(429, "rate_limit_exceeded", "")),
		answers.InternalError: answers.From(errorCodes, anywhere(504, "timeout", ""), anywhere(500, "server_error", "")),
		answers.AlreadyGone:   answers.From(errorCodes, anywhere(404, "not_found", "")),
	},
	NoneKnown: map[answers.Entry]string{
		answers.ForbiddenImage: "no report was found",
		answers.ImageTooLarge:  "no report was found",
		answers.Eviction:       "Hetzner has no spot machines",
		answers.BrokenHost:     "no report was found",
	},
}

func TestAnswers(t *testing.T) {
	answers.Check(t, hetznerAnswers, func(t *testing.T, means providertest.Meaning, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			server, group := newServer(), group
			group.Shape.Region = answer.location
			provider, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method != http.MethodPost:
				case answer.status == inAction:
					server.FailAction("create_server", answer.code)
				default:
					answer.write(w)
					return
				}
				server.ServeHTTP(w, r)
			}), Config{})
			providertest.CheckAnswer(t, means, provider, group)
			require.Empty(t, server.Live(""))
		})
	}, func(t *testing.T, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			server := newServer()
			provider, _ := wired(t, server, Config{})
			answers.RequireGone(t, provider, group.Shape, func(lease provisioning.ProviderLeaseID) {
				id, err := strconv.ParseInt(string(lease), 10, 64)
				require.NoError(t, err)
				server.Remove(id)
				server.Fail(http.MethodDelete, answer.code)
			})
			require.Zero(t, server.Faults())
		})
	})
}

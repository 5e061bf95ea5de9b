//go:build unix

package commandprovisioning_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// The user's program interprets the answers of its cloud, so the answers here are its exit statuses.
func TestAnswers(t *testing.T) {
	const readme = `the section "The rules" of README.md`
	const asInvalidSpec, asRefused = "the program reports it like a missing image", "the program reports it like bad credentials"
	answers.Check(t, answers.Table[string]{
		Answers: map[answers.Entry][]answers.Answer[string]{
			answers.BadCredentials: answers.From(readme, "exit 110"),
			answers.Shortage:       answers.From(readme, "exit 111"),
			answers.Quota:          answers.From(readme, "exit 112"),
			answers.MissingImage:   answers.From(readme, "exit 113"),
			answers.RateLimit:      answers.From(readme, "exit 114"),
			answers.InternalError:  answers.From(readme, "exit 1"),
			answers.AlreadyGone:    answers.From(readme, "exit 1"),
		},
		NoneKnown: map[answers.Entry]string{
			answers.ForbiddenImage:    asInvalidSpec,
			answers.WrongArchitecture: asInvalidSpec,
			answers.ImageTooLarge:     asInvalidSpec,
			answers.MissingType:       asInvalidSpec,
			answers.UnfitType:         asInvalidSpec,
			answers.NotPermitted:      asRefused,
			answers.WrongSetting:      asRefused,
			answers.FullNetwork:       "the program reports it like a quota",
			answers.Eviction:          "the program lists the machine as dead, and cannot give a reason",
			answers.BrokenHost:        "the program lists the machine as dead, and cannot give a reason",
		},
	}, func(t *testing.T, means providertest.Meaning, create string) {
		c := newCloud(t)
		providertest.CheckAnswer(t, means, c.open(t, on("create", create)), group)
		require.Empty(t, c.files())
	}, func(t *testing.T, destroy string) {
		c := newCloud(t)
		answers.RequireGone(t, c.open(t, on("destroy", destroy)), group.Shape, func(provisioning.ProviderLeaseID) {
			require.NoError(t, os.Remove(c.files()[0]))
		})
	})
}

// This file checks a provider against the answers of its cloud.

package answers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// Assumed is the source of an answer that no document or report is known to show. Such an answer
// is tested like the others, but its entry still counts as one for which none is known.
const Assumed = "assumed"

// Answer is one way in which a cloud reports an entry.
type Answer[Form any] struct {
	// Form is what the provider's test needs to give the answer, such as a status, a code and a message.
	Form Form
	// Source is the document or the report that shows the answer, or [Assumed]. It has to show the
	// code or the text by which the provider recognizes it. Other parts, such as the status, may be assumed.
	Source string
	// Means is set only if the answer does not have the usual meaning of its entry. A comment says why.
	Means Meaning
}

// From returns the answers that one source shows.
func From[Form any](source string, forms ...Form) []Answer[Form] {
	all := make([]Answer[Form], len(forms))
	for i, form := range forms {
		all[i] = Answer[Form]{Form: form, Source: source}
	}
	return all
}

// Table has what is known about one cloud.
type Table[Form any] struct {
	Answers map[Entry][]Answer[Form]
	// NoneKnown says for each of the other entries why it has no answer with a source.
	NoneKnown map[Entry]string
}

// validate returns an error for each entry that the table does not account for exactly once.
func (table Table[Form]) validate() error {
	var errs []error
	for _, entry := range slices.Sorted(maps.Keys(meanings)) {
		answers := table.Answers[entry]
		known := slices.ContainsFunc(answers, func(a Answer[Form]) bool { return a.Source != Assumed })
		switch excused := table.NoneKnown[entry] != ""; {
		case slices.ContainsFunc(answers, func(a Answer[Form]) bool { return a.Source == "" }):
			errs = append(errs, fmt.Errorf("%s: an answer has no source", entry))
		case !known && !excused:
			errs = append(errs, fmt.Errorf("%s: give an answer with its source, or say in NoneKnown why there is none", entry))
		case known && excused:
			errs = append(errs, fmt.Errorf("%s: it has an answer with a source, so remove it from NoneKnown", entry))
		}
	}
	for _, entry := range slices.Sorted(maps.Keys(table.Answers)) {
		if meanings[entry] == "" {
			errs = append(errs, fmt.Errorf("%s: the list has no such entry", entry))
		}
	}
	return errors.Join(errs...)
}

// Check fails if the table lacks an entry, and runs a subtest for each answer.
//
// create has to give the answer to each create, and to call providertest.CheckAnswer with the meaning.
// destroy gets the answers for [AlreadyGone]. It has to give them to a destroy, and to call [RequireGone].
func Check[Form any, M ~string](t *testing.T, table Table[Form], create func(*testing.T, M, Form), destroy func(*testing.T, Form)) {
	t.Helper()
	require.NoError(t, table.validate())
	for _, entry := range slices.Sorted(maps.Keys(table.Answers)) {
		for _, answer := range table.Answers[entry] {
			t.Run(string(entry), func(t *testing.T) {
				t.Logf("the answer is %+v (source: %s)", answer.Form, answer.Source)
				if means := cmp.Or(answer.Means, meanings[entry]); means == Gone {
					destroy(t, answer.Form)
				} else {
					create(t, M(means), answer.Form)
				}
			})
		}
	}
}

// Renter is the part of a provider that [RequireGone] calls.
type Renter interface {
	CreateLease(context.Context, provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error)
	DestroyLease(context.Context, provisioning.DestroyLeaseRequest) error
}

// RequireGone rents a machine, and calls remove, which makes it vanish behind the provider's back. It then
// requires that a destroy succeeds, with a request that says that the settle time is long over.
func RequireGone(t *testing.T, provider Renter, shape provisioning.NodeShape, remove func(provisioning.ProviderLeaseID)) {
	t.Helper()
	key, spec := provisioning.ExternalKey{Run: "gone", Node: "vm-0", Attempt: 1}, provisioning.LogicalNodeSpec{Shape: shape}
	began := time.Now()
	made, err := provider.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key, Spec: spec, Now: began})
	require.NoError(t, err)
	remove(made.Lease)
	require.NoError(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{
		Key: key, Spec: spec, Lease: made.Lease, CreatesSent: 1, LastCreateAt: began, Now: began.Add(24 * time.Hour),
	}))
}

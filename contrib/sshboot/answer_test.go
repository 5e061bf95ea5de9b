package sshboot

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

func TestCreateError(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	proxy, err := faulty.New(server.URL)
	require.NoError(t, err)
	front := httptest.NewServer(proxy)
	address := front.URL
	const ambiguous = provisioning.ClassAmbiguous // of an error of a create without a class
	for _, c := range []struct {
		answer      string
		fault       faulty.Fault
		first, more provisioning.FailureClass
	}{
		{"403", faulty.Answer(http.StatusForbidden, "no"), provisioning.ClassRejected, ambiguous},
		{"429", faulty.Answer(http.StatusTooManyRequests, "slowly"), provisioning.ClassNotStarted, provisioning.ClassNotStarted},
		{"503", faulty.Answer(http.StatusServiceUnavailable, ""), ambiguous, ambiguous},
		{"lost", faulty.Lose, ambiguous, ambiguous},
		{"no connection", nil, provisioning.ClassNotStarted, provisioning.ClassNotStarted},
	} {
		if c.fault == nil {
			front.Close()
		} else {
			proxy.Next(func(*http.Request) bool { return true }, c.fault)
		}
		answer, err := http.Post(address, "text/plain", strings.NewReader(""))
		if err == nil {
			require.NoError(t, answer.Body.Close())
			err = errors.New(answer.Status)
		}
		require.Equal(t, c.first, provisioning.CreateLease.Classify(CreateError(true, answer, err)), c.answer)
		require.Equal(t, c.more, provisioning.CreateLease.Classify(CreateError(false, answer, err)), c.answer)
		completion := provisioning.Effect{Kind: provisioning.CreateLease}.Failed(CreateError(false, answer, err))
		require.Zero(t, completion.RetryAfter)
		require.Equal(t, c.answer == "429", completion.Throttled)
	}
}

func TestRetryAfter(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"": 0, "7": 7 * time.Second, "soon": 0, "-1": 0, "Mon, 02 Jan 2006 15:04:05 GMT": 0,
	} {
		require.Equal(t, want, retryAfter(http.Header{"Retry-After": {text}}), text)
	}
	date := time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)
	require.Positive(t, retryAfter(http.Header{"Retry-After": {date}}))
}

func TestSettling(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	require.NoError(t, Settling(time.Minute, 0, time.Time{}, now), "nothing was sent")
	require.NoError(t, Settling(time.Minute, 1, now.Add(-time.Minute), now))
	err := Settling(time.Minute, 1, now.Add(-20*time.Second), now)
	require.ErrorIs(t, err, provisioning.ErrAmbiguous)
	require.Equal(t, 40*time.Second, provisioning.Effect{}.Failed(err).RetryAfter)

	create := provisioning.CreateLeaseRequest{CreatesSent: 1, LastCreateAt: now.Add(-20 * time.Second), Now: now}
	err = SettlingCreate(time.Minute, &create)
	require.ErrorIs(t, err, provisioning.ErrAmbiguous)
	require.Equal(t, time.Minute, provisioning.Effect{}.Failed(err).RetryAfter, "otherwise early retries go on forever")
	create.AdoptOnly = true
	require.Equal(t, 40*time.Second, provisioning.Effect{}.Failed(SettlingCreate(time.Minute, &create)).RetryAfter)
	create.LastCreateAt = now.Add(-time.Minute)
	require.NoError(t, SettlingCreate(time.Minute, &create))
}

func TestCallSendsNoTokenWithANewline(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the request was sent") }))
	defer server.Close()
	_, _, err := Call(t.Context(), http.MethodPost, server.URL, "token\n", nil)
	require.ErrorIs(t, err, provisioning.ErrNotStarted)
}

func TestRetryPage(t *testing.T) {
	for failure, want := range map[error]int{
		nil: 1, errors.New("forbidden"): 1, provisioning.ErrThrottled: 11,
		provisioning.RetryAfter(provisioning.ErrThrottled, 25*time.Second): 3,
		provisioning.RetryAfter(provisioning.ErrThrottled, time.Hour):      1,
	} {
		synctest.Test(t, func(t *testing.T) {
			reads := 0
			require.Equal(t, failure, RetryPage(t.Context(), func() error { reads++; return failure }))
			require.Equal(t, want, reads)
		})
	}
}

// This file makes the requests: it authorizes them, makes lists conditional, and classifies errors.

package githubprovisioning

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/google/go-github/v94/github"
)

const (
	requestTimeout = 30 * time.Second
	pageSize       = 100 // the most that GitHub allows
	// maxPages ends a list that a broken proxy makes endless.
	maxPages = 1000
	// maxAnswer does the same for one answer. A full page has about 2 MB.
	maxAnswer = 32 << 20
)

// client is safe for concurrent use.
type client struct {
	api    *github.Client
	token  string // unless app is set
	app    *app
	limits *limits
}

// headers reach the transport through the context, because go-github's methods take none.
type headers struct{ token, etag string }

type headersKey struct{}

func withHeaders(ctx context.Context, h headers) context.Context {
	return context.WithValue(ctx, headersKey{}, h)
}

type transport struct {
	root *url.URL
	next http.RoundTripper
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != t.root.Scheme || r.URL.Host != t.root.Host { // it must not get the token
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, fmt.Errorf("%s redirects to another server; check the URL", t.root.Host)
	}
	h, _ := r.Context().Value(headersKey{}).(headers)
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+h.token)
	if h.etag != "" {
		r.Header.Set("If-None-Match", h.etag)
	}
	response, err := t.next.RoundTrip(r)
	if err == nil && response.Body != nil {
		response.Body = boundedAnswer{http.MaxBytesReader(nil, response.Body, maxAnswer)}
	}
	return response, err
}

// boundedAnswer rewords the error of MaxBytesReader, which speaks of a request.
type boundedAnswer struct{ io.ReadCloser }

func (b boundedAnswer) Read(buffer []byte) (int, error) {
	n, err := b.ReadCloser.Read(buffer)
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		err = fmt.Errorf("the answer has more than %d MiB", maxAnswer>>20)
	}
	return n, err
}

func newAPI(root *url.URL, next http.RoundTripper) (*github.Client, error) {
	address := root.String()
	return github.NewClient(github.WithTransport(transport{root, next}), github.WithURLs(&address, &address),
		github.WithTimeout(requestTimeout), github.WithDisableRateLimitCheck()) // limits does that
}

// request calls one method of go-github with the given context.
type request func(context.Context) (*github.Response, error)

// do makes a request, which is conditional if etag is set. A rate limit gives [provisioning.Throttled].
func (c *client) do(ctx context.Context, etag string, send request) (*github.Response, error) {
	leave, err := c.limits.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	response, err := c.authorized(ctx, etag, send)
	return response, c.limits.note(response, err)
}

// noTokenError says that the request was never sent. So a status 404 in it is not about a runner or a run.
type noTokenError struct{ error }

func (e noTokenError) Unwrap() error { return e.error }

func (c *client) authorized(ctx context.Context, etag string, send request) (response *github.Response, err error) {
	if c.app == nil {
		return send(withHeaders(ctx, headers{c.token, etag}))
	}
	token := ""
	for range 2 { // a token may be revoked before its end
		if token, err = c.app.token(ctx, c.api, token); err != nil {
			return nil, noTokenError{err}
		}
		if response, err = send(withHeaders(ctx, headers{token, etag})); statusOf(err) != http.StatusUnauthorized {
			break
		}
	}
	return response, err
}

// statusOf returns the HTTP status of a refusal, or 0. go-github has other errors for most rate limits.
func statusOf(err error) int {
	if refusal, ok := errors.AsType[*github.ErrorResponse](err); ok {
		return refusal.Response.StatusCode
	}
	return 0
}

// answered reports whether GitHub has answered the request itself with this status.
func answered(err error, status int) bool {
	_, unsent := errors.AsType[noTokenError](err)
	return !unsent && statusOf(err) == status
}

// pages is a list as GitHub has last sent it. GitHub answers a request for an unchanged page with 304,
// which does not count against the hourly limit.
type pages[T any] []page[T]

type page[T any] struct {
	etag    string
	entries []T
	hasNext bool
}

// sender is [client.do], or a function that paces it.
type sender func(ctx context.Context, etag string, send request) (*github.Response, error)

// read brings the pages up to date, and returns their entries. It is not safe for concurrent use.
func (p *pages[T]) read(ctx context.Context, do sender, fetch func(context.Context, github.ListOptions) ([]T, *github.Response, error)) ([]T, error) {
	var all []T
	for i := range maxPages {
		if i == len(*p) {
			*p = append(*p, page[T]{})
		}
		var entries []T
		known := &(*p)[i]
		response, err := do(ctx, known.etag, func(ctx context.Context) (response *github.Response, err error) {
			entries, response, err = fetch(ctx, github.ListOptions{Page: i + 1, PerPage: pageSize})
			return response, err
		})
		switch {
		case err == nil:
			*known = page[T]{response.Header.Get("ETag"), entries, response.NextPage != 0}
		case known.etag == "" || !answered(err, http.StatusNotModified):
			return nil, err
		}
		if all = append(all, known.entries...); !known.hasNext {
			*p = (*p)[:i+1]
			return all, nil
		}
	}
	return nil, fmt.Errorf("a list has more than %d pages", maxPages)
}

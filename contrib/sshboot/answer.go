package sshboot

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/swactor/provisioning"
)

// Settling returns an error while an earlier create of an attempt may still take
// effect, or its machine may be missing in a list (B3). settle is the settle time of
// the provider. The other arguments are those of the request.
func Settling(settle time.Duration, createsSent uint32, lastCreateAt, now time.Time) error {
	left := lastCreateAt.Add(settle).Sub(now)
	if createsSent == 0 || left <= 0 {
		return nil
	}
	return provisioning.RetryAfter(provisioning.Ambiguous(errors.New("sshboot: an earlier create may still take effect")), left)
}

// SettlingCreate is Settling for a CreateLease. Unless the call is AdoptOnly, it counts as
// a create itself, so the next call has to wait for the whole settle time.
func SettlingCreate(settle time.Duration, req *provisioning.CreateLeaseRequest) error {
	err := Settling(settle, req.CreatesSent, req.LastCreateAt, req.Now)
	if err != nil && !req.AdoptOnly {
		err = provisioning.RetryAfter(err, settle)
	}
	return err
}

// UserAgent names this library in the requests of the providers.
const UserAgent = "swactor-provisioning"

var errToken = errors.New("sshboot: the token has a control character, such as a newline")

// Call sends one request to an API with a bearer token. It does not retry. body
// is sent as JSON, unless it is nil. Call returns the answer with its body,
// whatever the status is. The answer is nil if there was none. The error is
// NotStarted if the request was not sent.
func Call(ctx context.Context, method, url, token string, body any) (answer *http.Response, text []byte, err error) {
	return CallWith(ctx, nil, method, url, token, body)
}

// CallWith is like [Call] with an HTTP client. Nil means [http.DefaultClient].
func CallWith(ctx context.Context, client *http.Client, method, url, token string, body any) (answer *http.Response, text []byte, err error) {
	if strings.ContainsFunc(token, unicode.IsControl) {
		return nil, nil, provisioning.NotStarted(errToken)
	}
	var data bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&data).Encode(body); err != nil {
			return nil, nil, provisioning.NotStarted(err)
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, url, &data)
	if err != nil {
		return nil, nil, provisioning.NotStarted(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", UserAgent)
	answer, err = cmp.Or(client, http.DefaultClient).Do(req)
	if err != nil {
		return nil, nil, CreateError(false, nil, err)
	}
	defer answer.Body.Close()
	text, err = io.ReadAll(answer.Body)
	return answer, text, err
}

// RetryPage calls read, which reads one page of a list, and repeats it for up to a
// minute while its error is [provisioning.Throttled]. Under a tight rate limit, a list
// that started over after each refusal would never reach its last page.
func RetryPage(ctx context.Context, read func() error) error {
	giveUpAt := time.Now().Add(time.Minute)
	for pause := time.Second; ; pause += time.Second {
		err := read()
		if !errors.Is(err, provisioning.ErrThrottled) {
			return err
		}
		wait := max(pause, provisioning.Effect{Kind: provisioning.LookupEndpoint}.Failed(err).RetryAfter)
		if wait > time.Until(giveUpAt) {
			return err
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return err
		}
	}
}

// CreateError gives the error of a create over HTTP its class. answer is nil if there
// was none.
//
// fresh says that no machine of the key existed before this create: either it is the
// first, or the settle time is over and you have looked. Otherwise a refusal proves
// nothing about the creates before it, and the next call has to look for the machine.
// It is false for other calls than creates.
//
//	| answer                           | class                                     |
//	|----------------------------------|-------------------------------------------|
//	| no connection                    | NotStarted                                |
//	| 4xx                              | Rejected if fresh, otherwise none         |
//	| 429 Too Many Requests            | Throttled, with the time from Retry-After |
//	| 5xx, a cut connection, a timeout | none: a machine may exist                 |
func CreateError(fresh bool, answer *http.Response, err error) error {
	if answer == nil {
		if dial, failed := errors.AsType[*net.OpError](err); failed && dial.Op == "dial" {
			return provisioning.NotStarted(err)
		}
		return err
	}
	switch {
	case answer.StatusCode == http.StatusTooManyRequests:
		return provisioning.RetryAfter(provisioning.Throttled(err), retryAfter(answer.Header))
	case fresh && answer.StatusCode/100 == 4:
		return provisioning.Rejected(err)
	}
	return err
}

// retryAfter returns the time of a Retry-After header, or 0. The header has seconds or
// a date.
func retryAfter(header http.Header) time.Duration {
	text := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(text); err == nil {
		return max(0, time.Until(date))
	}
	return 0 // the driver finds out when to call again
}

package pace

import (
	"time"

	"github.com/swactor/provisioning"
)

// rule says when a refused call is tried again.
type rule struct {
	name      string
	throttled bool // refusals are marked as Throttled
	clientGo  bool // see clientGoRate
	retry     provisioning.RetryPolicy
}

// The rate limiter that client-go uses by default for the items of a workqueue. A
// failed item waits for 5 ms · 2^(failures-1), at most 1,000 s, and at least for
// its place in a bucket of 100 items that all items share, at 10 per second. See
// DefaultTypedControllerRateLimiter in
// https://github.com/kubernetes/client-go/blob/v0.37.2/util/workqueue/default_rate_limiters.go
const (
	clientGoRate  = 10
	clientGoBurst = 100
)

var rules = []rule{
	{name: "lanes", throttled: true},
	{name: "backoff"}, // the default policy: exponential with jitter
	{name: "no jitter", retry: provisioning.RetryPolicy{Jitter: -1}},
	{name: "fixed 5 s", retry: provisioning.RetryPolicy{InitialDelay: 5 * time.Second, MaxDelay: 5 * time.Second, Jitter: -1}},
	{name: "client-go", clientGo: true, retry: provisioning.RetryPolicy{InitialDelay: 5 * time.Millisecond, MaxDelay: 1000 * time.Second, Jitter: -1}},
}

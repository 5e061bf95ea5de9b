package fakebackend

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// Outcome says how one call ends. Its String is the text that [ParseOutcome]
// reads. The zero value is [OK].
type Outcome struct {
	word  word
	after time.Duration
}

type word uint8

const (
	ok word = iota
	okNoEndpoint
	notReady
	definite
	capacity
	quota
	retryAfter
	unclassified
	ambiguous
	doneAmbiguous
	doneError
	hang
	doneHang
	slow
	doneSlow
	late
	panics
	donePanics
	lost
	dead
	vanish
	spotLoss
	refuse
	busy
	noJoin
	throttled
	invalidSpec
	cancelable
)

// words describes every outcome.
var words = [...]struct {
	text  string
	timed bool // has a duration
	// only is the one operation that the outcome fits. NoOperation: any.
	only provisioning.OperationKind
}{
	ok:            {text: "ok"},
	okNoEndpoint:  {text: "ok-no-endpoint", only: provisioning.CreateLease},
	notReady:      {text: "not-ready", only: provisioning.LookupEndpoint},
	definite:      {text: "definite"},
	capacity:      {text: "capacity"},
	quota:         {text: "quota"},
	retryAfter:    {text: "retry-after", timed: true},
	unclassified:  {text: "error"},
	ambiguous:     {text: "ambiguous"},
	doneAmbiguous: {text: "done-ambiguous"},
	doneError:     {text: "done-error"},
	hang:          {text: "hang"},
	doneHang:      {text: "done-hang"},
	slow:          {text: "slow", timed: true},
	doneSlow:      {text: "done-slow", timed: true},
	cancelable:    {text: "cancelable", timed: true},
	late:          {text: "late", timed: true},
	panics:        {text: "panic"},
	donePanics:    {text: "done-panic"},
	lost:          {text: "lost"},
	dead:          {text: "dead", only: provisioning.CreateLease},
	vanish:        {text: "vanish", timed: true, only: provisioning.CreateLease},
	spotLoss:      {text: "spot-loss", timed: true},
	refuse:        {text: "refuse"},
	busy:          {text: "busy", only: provisioning.DrainNode},
	noJoin:        {text: "no-join", only: provisioning.StartBootstrap},
	throttled:     {text: "throttled"},
	invalidSpec:   {text: "invalid-spec"},
}

// OK makes the call succeed. A create returns the lease and the endpoint.
func OK() Outcome { return Outcome{} }

// OKNoEndpoint makes a create succeed without returning an endpoint.
func OKNoEndpoint() Outcome { return Outcome{word: okNoEndpoint} }

// NotReady makes a look-up return no endpoint yet.
func NotReady() Outcome { return Outcome{word: notReady} }

// Rejected refuses the call, which has no effect. A create still adopts a
// machine that exists (B1).
func Rejected() Outcome { return Outcome{word: definite} }

// OutOfCapacity is like [Rejected], with [provisioning.ErrCapacity].
func OutOfCapacity() Outcome { return Outcome{word: capacity} }

// Quota is like [Rejected], with [provisioning.ErrQuota].
func Quota() Outcome { return Outcome{word: quota} }

// InvalidSpec is like [Rejected], with [provisioning.ErrInvalidSpec].
func InvalidSpec() Outcome { return Outcome{word: invalidSpec} }

// Throttled refuses the call because the provider gets too many. It has no effect.
func Throttled() Outcome { return Outcome{word: throttled} }

// RetryAfter is like [Rejected], and asks the caller to wait for d before it
// retries.
func RetryAfter(d time.Duration) Outcome { return Outcome{word: retryAfter, after: d} }

// Error returns an error without a class. The call has no effect.
func Error() Outcome { return Outcome{word: unclassified} }

// Ambiguous returns an Ambiguous error. The call has no effect.
func Ambiguous() Outcome { return Outcome{word: ambiguous} }

// DoneAmbiguous has its effect and returns an Ambiguous error.
func DoneAmbiguous() Outcome { return Outcome{word: doneAmbiguous} }

// DoneError has its effect and returns an error without a class.
func DoneError() Outcome { return Outcome{word: doneError} }

// Hang has no effect and does not return until [Backend.Release] ends the call.
// It ignores its context, as some real calls do.
func Hang() Outcome { return Outcome{word: hang} }

// DoneHang is like [Hang], but has its effect at once.
func DoneHang() Outcome { return Outcome{word: doneHang} }

// Slow has its effect and returns after d. It ignores its context.
func Slow(d time.Duration) Outcome { return Outcome{word: slow, after: d} }

// Cancelable is [Slow] for a call that honors its context, like a request that waits in the queue of a busy provider. If the
// context ends first, the call has no effect and returns the context's error, and [Backend.Canceled] counts it. In a [Work],
// where only the test decides when a call runs, it returns that error after d.
func Cancelable(d time.Duration) Outcome { return Outcome{word: cancelable, after: d} }

// DoneSlow has its effect at once and returns after d.
func DoneSlow(d time.Duration) Outcome { return Outcome{word: doneSlow, after: d} }

// Late returns an Ambiguous error at once and has its effect after d, unless
// the [Class] of the provider prevents it.
func Late(d time.Duration) Outcome { return Outcome{word: late, after: d} }

// Panic panics without an effect.
func Panic() Outcome { return Outcome{word: panics} }

// DonePanic has its effect and panics.
func DonePanic() Outcome { return Outcome{word: donePanics} }

// Lost returns LeaseLost. The machine of the key is gone, and late creates of
// the key have no effect anymore.
func Lost() Outcome { return Outcome{word: lost} }

// Dead makes or finds a machine that is dead but still billed. It returns
// LeaseLost with the lease (B11). The machine exists until it is destroyed.
func Dead() Outcome { return Outcome{word: dead} }

// Vanish makes a create succeed. After d the machine disappears without a
// report.
func Vanish(d time.Duration) Outcome { return Outcome{word: vanish, after: d} }

// SpotLoss makes the call succeed. After d the machine disappears. If a
// bootstrap has been started on it, its sink receives NodeLost.
func SpotLoss(d time.Duration) Outcome { return Outcome{word: spotLoss, after: d} }

// Refuse makes an executor returned by [Backend.Refusing] refuse the
// submission, which is not counted as a call. Without such an executor the call
// returns NotStarted.
func Refuse() Outcome { return Outcome{word: refuse} }

// Busy makes a DrainNode return [provisioning.ErrStillWorking].
func Busy() Outcome { return Outcome{word: busy} }

// NoJoin starts a bootstrap that reports nothing, like that of a broken image.
func NoJoin() Outcome { return Outcome{word: noJoin} }

// Repeat returns n copies of an outcome, for [Backend.Script].
func Repeat(n int, o Outcome) []Outcome { return slices.Repeat([]Outcome{o}, n) }

// String returns the text that [ParseOutcome] reads.
func (o Outcome) String() string {
	w := words[o.word]
	if w.timed {
		return w.text + "=" + o.after.String()
	}
	return w.text
}

// Fits returns an error if the outcome does not fit the operation.
func (o Outcome) Fits(kind provisioning.OperationKind) error {
	if only := words[o.word].only; only != provisioning.NoOperation && only != kind {
		return fmt.Errorf("fakebackend: outcome %v is for %v only, not for %v", o, only, kind)
	}
	return nil
}

// blocks reports whether the call waits for the test or the clock.
func (o Outcome) blocks() bool {
	return o.word == hang || o.word == doneHang || o.isSlow()
}

func (o Outcome) isSlow() bool { return o.word == slow || o.word == doneSlow || o.word == cancelable }

// effective reports whether a call that returns at once has its effect.
func (o Outcome) effective() bool {
	switch o.word {
	case ok, okNoEndpoint, notReady, doneAmbiguous, doneError, donePanics, dead, vanish, spotLoss, busy, noJoin:
		return true
	}
	return false
}

// MaxRepeat is the largest N in "OUTCOME*N".
const MaxRepeat = 1_000_000

// ErrOutcome is wrapped by every error of [ParseOutcome].
var ErrOutcome = errors.New("fakebackend: not an outcome")

// ParseOutcome parses an outcome. The suffix "*N" repeats it N times.
//
//	ok ok-no-endpoint not-ready
//	definite capacity quota invalid-spec retry-after=30s error ambiguous done-ambiguous done-error
//	hang done-hang slow=40s done-slow=40s cancelable=40s late=180s
//	panic done-panic lost dead vanish=5s spot-loss=1h refuse busy no-join throttled
//
// A duration needs a unit and must not be negative.
func ParseOutcome(text string) ([]Outcome, error) {
	name, count, repeated := strings.Cut(text, "*")
	n := 1
	if repeated {
		var err error
		if n, err = strconv.Atoi(count); err != nil || n < 1 || n > MaxRepeat {
			return nil, fmt.Errorf("%w: %q: the count must be 1 to %d", ErrOutcome, text, MaxRepeat)
		}
	}
	name, duration, timed := strings.Cut(name, "=")
	for i, w := range words {
		if w.text != name {
			continue
		}
		switch {
		case w.timed && !timed:
			return nil, fmt.Errorf("%w: %q needs a duration, like %s=30s", ErrOutcome, text, name)
		case !w.timed && timed:
			return nil, fmt.Errorf("%w: %q takes no duration", ErrOutcome, text)
		}
		o := Outcome{word: word(i)}
		if timed {
			d, err := time.ParseDuration(duration)
			if err != nil || d < 0 || duration == "0" {
				return nil, fmt.Errorf("%w: %q: the duration must look like 30s", ErrOutcome, text)
			}
			o.after = d
		}
		return Repeat(n, o), nil
	}
	return nil, fmt.Errorf("%w: %q", ErrOutcome, text)
}

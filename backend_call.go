// This file has the helpers for calling code of the user, which may hang, panic or return a huge
// error. They limit the time of a call, turn a panic into an error, and limit the size of errors.

package provisioning

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"strings"
	"time"
)

// callWithin runs a call of the backend with a ctx that ends after timeout. It waits for the call
// to return even if that ignores ctx. A panic becomes a panicError, and an error goes through
// cutError.
func callWithin(ctx context.Context, timeout time.Duration, call func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func() {
		if cause := recover(); cause != nil {
			err = &panicError{describePanic("the backend", cause), panicStack()}
		}
	}()
	return cutError(call(ctx))
}

// cutError returns an error that is safe to keep and to print. That is err itself, unless its text
// is longer than maxText or its Error method panics. It calls that method, which is code of the
// user, so the caller must hold no lock.
func cutError(err error) (short error) {
	if err == nil {
		return nil
	}
	defer func() {
		if recover() != nil {
			// err probably holds a nil pointer. Its other methods may panic too, so do not wrap it.
			short = errors.New(cutText(fmt.Sprint(err)))
		}
	}()
	if text := err.Error(); len(text) > maxText {
		return &shortError{cutText(text), err}
	}
	return err
}

// A shortError wraps an error, and gives it a shorter text.
type shortError struct {
	text string
	err  error
}

func (e *shortError) Error() string { return e.text }
func (e *shortError) Unwrap() error { return e.err }

// A panicError is a panic that was turned into an error.
type panicError struct{ text, stack string }

func (e *panicError) Error() string { return e.text }

// stackOf returns the stack of the panicError in err, or "" if there is none.
func stackOf(err error) string {
	if panicked, ok := errors.AsType[*panicError](err); ok {
		return panicked.stack
	}
	return ""
}

// describePanic returns a text such as "the backend panicked: index out of range". cause is the
// result of recover. If it is nil, the function has ended with runtime.Goexit instead.
func describePanic(who string, cause any) string {
	if cause == nil {
		return who + " called runtime.Goexit"
	}
	return cutText(fmt.Sprintf("%s panicked: %v", who, cause))
}

// panicStack returns the calls that have led to a panic or a runtime.Goexit, innermost first. Call
// it from the deferred function that recovers.
func panicStack() string {
	// The stack begins with our own frames. Drop them, and the two lines of the frame of the panic.
	stack := string(debug.Stack())
	for _, frame := range []string{"\npanic(", "\nruntime.Goexit("} {
		if _, rest, found := strings.Cut(stack, frame); found {
			_, rest, _ = strings.Cut(rest, "\n")  // the arguments
			_, stack, _ = strings.Cut(rest, "\n") // the file and line
			break
		}
	}
	return cutStack(stack)
}

// isNil reports whether an interface is nil, or holds a nil pointer, map or function.
func isNil(v any) bool {
	switch value := reflect.ValueOf(v); value.Kind() {
	case reflect.Invalid:
		return true
	case reflect.Pointer, reflect.Map, reflect.Func:
		return value.IsNil()
	}
	return false
}

// minReceiveWait is how long receive waits even if its ctx is done. A pass needs less than that
// unless something blocks it, so Close and Teardown work even with a ctx that is already done.
const minReceiveWait = 100 * time.Millisecond

// receive waits for a value from ch, and reports whether it got one. It gives up once ctx is done
// and minReceiveWait has passed since the call.
func receive[T any](ctx context.Context, ch <-chan T) (value T, ok bool) {
	minWait := time.NewTimer(minReceiveWait)
	defer minWait.Stop()
	select {
	case value = <-ch:
		return value, true
	case <-ctx.Done():
	}
	select {
	case value = <-ch:
		return value, true
	case <-minWait.C:
		return value, false
	}
}

// This file connects a scaler of package agents to a router of package ci.
//
// A router needs to know what machines each group has and can get, and a scaler needs to know when the
// router has news. Neither belongs in the interface that every job system implements. So the scaler puts
// a [Survey] into the context of each survey, much as net/http/httptrace does. That also reaches the
// router through a System that wraps it, for example to log its calls.

package core

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
)

// Supply is what a group can do for waiting jobs. It has the fields of ci.Supply.
type Supply struct{ Free, Room int }

// Surveyor is a scaler while it serves one controller. The value is comparable, and each term has its own.
type Surveyor interface {
	// Serves returns false once the term is over. It takes no lock.
	Serves() bool
	// Supply takes the state of each agent from a survey that the scaler has yet to see.
	Supply(stateOf func(agent string) (online, idle bool)) Supply
}

// Survey is one call of a job system's Survey. The scaler sets the first two fields, and a router the others.
type Survey struct {
	Scaler Surveyor
	Group  provisioning.NodeGroupID

	// BeganAt is when the server was asked, which another scaler may have done before this call. The
	// scaler presets it, for a system without a router.
	BeganAt time.Time
	// Outdated is closed when the scaler should not wait for its interval to survey again.
	Outdated <-chan struct{}
	// Unmatched describes the waiting jobs that fit no group.
	Unmatched string
	// Warning is that of the server.
	Warning error
}

type surveyKey struct{}

// WithSurvey returns a context that carries the call.
func WithSurvey(ctx context.Context, call *Survey) context.Context {
	return context.WithValue(ctx, surveyKey{}, call)
}

// SurveyOf returns the call of a context, or nil if it does not come from the loop of a scaler.
func SurveyOf(ctx context.Context) *Survey {
	call, _ := ctx.Value(surveyKey{}).(*Survey)
	return call
}

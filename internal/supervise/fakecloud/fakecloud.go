// Package fakecloud gives package memberstest access to package fakebackend beyond its exported API.
package fakecloud

import "context"

// Tick moves the time of a *fakebackend.Backend once a second until ctx ends. After a tick, it calls onChange if the machines have
// changed since the last one. Package fakebackend sets it.
var Tick func(ctx context.Context, backend any, onChange func())

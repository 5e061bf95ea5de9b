// This file says which build of provisiond runs.

package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
)

// build is what the Go tools have recorded in the program.
type build struct {
	version  string // a tag, a pseudo-version, or "(devel)"
	revision string // the commit, if it was built in a clone; it ends with "+dirty" if that had changes
}

func thisBuild() build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	return buildOf(info)
}

func buildOf(info *debug.BuildInfo) build {
	b := build{version: cmp.Or(info.Main.Version, "(devel)")}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			b.revision = setting.Value
		}
	}
	if slices.Contains(info.Settings, debug.BuildSetting{Key: "vcs.modified", Value: "true"}) {
		b.revision += "+dirty"
	}
	return b
}

func (b build) String() string {
	return strings.TrimSpace("provisiond " + b.version + " " + b.revision)
}

// builtProviders returns the kinds of providers that this build can open, in alphabetical order.
func builtProviders() (kinds []string) {
	var all providers.Choice
	for _, settings := range reflect.ValueOf(&all).Elem().Fields() {
		settings.Set(reflect.New(settings.Type().Elem()))
	}
	for kind, settings := range all.Chosen() {
		if providers.IsBuilt(settings) {
			kinds = append(kinds, string(kind))
		}
	}
	slices.Sort(kinds)
	return kinds
}

// showVersion is the command version. It needs no file.
func showVersion(_ context.Context, in *invocation) error {
	_, err := fmt.Fprintf(in.out, "%s\nbuilt with %s for %s/%s\nproviders: %s\n",
		thisBuild(), runtime.Version(), runtime.GOOS, runtime.GOARCH, strings.Join(builtProviders(), " "))
	return err
}

// logVersion writes the first line of the service's log.
func logVersion() {
	b := thisBuild()
	slog.Info("starting", "version", b.version, "revision", b.revision, "providers", strings.Join(builtProviders(), ","))
}

// buildInfo returns the metric that names the build. Its labels are those that Prometheus' own programs use.
func buildInfo() prometheus.Collector {
	b := thisBuild()
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "provisioning_build_info", Help: "Always 1. The labels name the build of provisiond.",
		ConstLabels: prometheus.Labels{"version": b.version, "revision": b.revision, "goversion": runtime.Version()}}, func() float64 { return 1 })
}

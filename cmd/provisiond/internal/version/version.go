// Package version says which build of provisiond runs. It has that only from what the Go tools record in the program.
package version

import (
	"cmp"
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

// Line returns the name of the program with its version and its commit.
func Line() string { return thisBuild().String() }

// Brief is like Line, but shortens the commit, so that it fits on the screen of a phone.
func Brief() string { return thisBuild().brief() }

// brief leaves out a commit that a pseudo-version has already, and otherwise has as much of it as such a version would.
func (b build) brief() string {
	commit, changes, isDirty := strings.Cut(b.revision, "+")
	b.revision = commit[:min(len(commit), 12)]
	if strings.Contains(b.version, b.revision) {
		b.revision = ""
	} else if isDirty {
		b.revision += "+" + changes
	}
	return b.String()
}

// Details returns the Line, the version of Go, and the providers that are built in, each on a line.
func Details() string {
	return fmt.Sprintf("%s\nbuilt with %s for %s/%s\nproviders: %s\n",
		thisBuild(), runtime.Version(), runtime.GOOS, runtime.GOARCH, strings.Join(builtProviders(), " "))
}

// Log writes the first line of the service's log.
func Log() {
	b := thisBuild()
	slog.Info("starting", "version", b.version, "revision", b.revision, "providers", strings.Join(builtProviders(), ","))
}

// Metric returns the metric that names the build. Its labels are those that Prometheus' own programs use.
func Metric() prometheus.Collector {
	b := thisBuild()
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "provisioning_build_info", Help: "Always 1. The labels name the build of provisiond.",
		ConstLabels: prometheus.Labels{"version": b.version, "revision": b.revision, "goversion": runtime.Version()}}, func() float64 { return 1 })
}

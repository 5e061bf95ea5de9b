package vastprovisioning

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/vastai/internal/vasttest"
)

// fleet is a group of two machines, which each load for a minute. It has the endpoint timeout of the README.
type fleet struct {
	*providertest.Cluster
	t *testing.T

	mu    sync.Mutex
	hosts []int64 // of all machines that were rented
}

var started = state{"running", "running", "success, running"}

// startFleet starts a fleet whose nth machine, counted from 1, has the state that fate returns once it has loaded.
func startFleet(t *testing.T, offers int, spot bool, fate func(n int, host int64) state) *fleet {
	f, server, rentedAt := &fleet{t: t}, newServer(offers), make(map[int64]time.Time)
	update := func(machine vasttest.Instance) {
		if rentedAt[machine.ID].IsZero() {
			rentedAt[machine.ID] = time.Now()
			f.mu.Lock()
			defer f.mu.Unlock()
			f.hosts = append(f.hosts, machine.Ask)
		}
		if time.Since(rentedAt[machine.ID]) < time.Minute {
			state{"loading", "running", "Pulling fs layer"}.apply(server, machine.ID)
		} else {
			fate(int(machine.ID-1000), machine.Ask).apply(server, machine.ID)
		}
	}
	provider := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, machine := range server.Instances() {
			update(machine)
		}
		server.ServeHTTP(w, r)
	}), Config{})
	group := group
	group.Count, group.Shape.Interruptible, group.Rollout = 2, spot, provisioning.Rollout{Surge: 1, HaltAfter: 3}
	f.Cluster = providertest.Start(t, provisioning.ControllerConfig{Retry: provisioning.RetryPolicy{EndpointTimeout: time.Hour}}, provider, group, 0)
	return f
}

func (f *fleet) changeImage() {
	require.NoError(f.t, f.Update(f.t.Context(), func(s *provisioning.ClusterShape) { s.Group("gpu").Shape.Image += "x" }))
}

func (f *fleet) rented() []int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.hosts)
}

// failing returns the fate of a fleet in which the machines from first to last have a bad state.
func failing(first, last int, bad state) func(int, int64) state {
	return func(n int, _ int64) state {
		if first <= n && n <= last {
			return bad
		}
		return started
	}
}

func TestBrokenHostIsLeftSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Less(t, startFleet(t, 20, false, failing(1, 1, onBrokenHost)).Up(), 5*time.Minute)
	})
}

func TestBrokenHostIsNotRentedAgain(t *testing.T) {
	for _, intended := range []string{"running", "stopped"} {
		synctest.Test(t, func(t *testing.T) {
			f := startFleet(t, 8, false, func(_ int, host int64) state {
				if host == 1 {
					return state{onBrokenHost.actual, intended, onBrokenHost.message}
				}
				return started
			})
			for range 30 {
				f.Up()
				f.changeImage()
			}
			require.Len(t, slices.DeleteFunc(f.rented(), func(host int64) bool { return host != 1 }), 1)
		})
	}
}

func TestBrokenHostIsRentedAgainIfThereIsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Less(t, startFleet(t, 2, false, failing(1, 1, onBrokenHost)).Up(), 15*time.Minute)
	})
}

// The host may get over an error of the pull, and the message also shows the output of apt.
func TestMachineThatStillLoadsIsKept(t *testing.T) {
	for _, s := range []state{
		{"loading", "running", "Error response from daemon: Get \"https://registry.example/v2/\": i/o timeout"},
		{"created", "running", "Setting up libgpg-error0"},
	} {
		require.NoError(t, instance{Status: s.actual, Intended: s.intended, Message: s.message}.lost())
	}
}

var (
	inFailedPull  = state{"loading", "running", "failed to register layer: write /usr/lib/libcudnn.so: input/output error"}
	withOldDriver = state{"created", "running", onBrokenHost.message + ": nvidia-container-cli: requirement error: unsatisfied condition: cuda>=12.8"}
	onOtherCPU    = state{"loading", "running", "no matching manifest for linux/arm64/v8 in the manifest list entries"}
	inWrongFormat = state{"created", "running", onBrokenHost.message + ": exec /bin/sh: exec format error"}
)

func TestHostThatFailsWhileItLoadsIsLeftSoon(t *testing.T) {
	for _, message := range []func() string{
		func() string { return inFailedPull.message },
		func() string { return "docker_build() error writing dockerfile" },
		func() string { return "write /var/lib/docker/tmp/GetImageBlob1: no space left on device\n" },
		func() string {
			return "#6 ERROR: process did not complete successfully\n------\n > [2/4] RUN apt-get update:"
		},
		func() string { return fmt.Sprint("Error response from daemon: i/o timeout at ", time.Now()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := startFleet(t, 20, false, func(n int, host int64) state {
				return failing(1, 1, state{"loading", "running", message()})(n, host)
			})
			require.Less(t, f.Up(), 10*time.Minute, message())
			require.Len(t, f.rented(), 3)
		})
	}
}

func TestSlowHostIsKept(t *testing.T) {
	for _, message := range []func(time.Duration) string{
		func(time.Duration) string { return "#7 41.2 Setting up liberror-perl (0.17029-2) ..." },
		func(time.Duration) string { return "error-pages: Pulling fs layer" },
		func(time.Duration) string { return "Downloading the model for error correction" },
		func(time.Duration) string { return "#7 12.9 Failed to fetch an index, so the old one is used" },
		func(d time.Duration) string { return fmt.Sprint("Error: retrying\nDownloading for ", d) },
		func(d time.Duration) string { return []string{inFailedPull.message, "Extracting"}[d/(2*time.Minute)%2] },
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			f := startFleet(t, 20, false, func(int, int64) state {
				if d := time.Since(began); d < 40*time.Minute {
					return state{"loading", "running", message(d)}
				}
				return started
			})
			f.Up()
			require.Len(t, f.rented(), 2, message(0))
		})
	}
}

func TestOnlyABadImageHaltsARollout(t *testing.T) {
	const always = 1000
	for name, c := range map[string]struct {
		spot  bool
		fate  func(int, int64) state
		halts int // after how many new machines at most, or 0 if the rollout has to end
	}{
		"three hosts are broken":            {fate: failing(3, 5, onBrokenHost)},
		"three hosts fail to pull":          {fate: failing(3, 5, inFailedPull)},
		"three hosts have an old driver":    {fate: failing(3, 5, withOldDriver)},
		"three hosts have another CPU":      {fate: failing(3, 5, onOtherCPU)},
		"three hosts cannot run the format": {fate: failing(3, 5, inWrongFormat)},
		"no host can pull the image":        {fate: failing(3, always, inFailedPull), halts: maxExcuses + 4},
		"no host has the CPU of the image":  {fate: failing(3, always, onOtherCPU), halts: maxExcuses + 4},
		"three machines are outbid":         {spot: true, fate: failing(3, 5, outbidAfterStart)},
		"the image fails on every host":     {fate: failing(3, always, onBrokenHost), halts: maxExcuses + 4},
		"the image has no program":          {fate: failing(3, always, state{"created", "running", onBrokenHost.message + `: exec: "sh": not found`}), halts: 4},
		"the container of the image exits":  {fate: failing(3, always, state{"exited", "running", started.message}), halts: 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFleet(t, 20, c.spot, c.fate)
				f.Up()
				f.changeImage()
				time.Sleep(2 * time.Hour)
				require.Equal(t, c.halts > 0, f.Status().Groups[0].HaltReason != "", "%v", f.ExplainCluster())
				if c.halts > 0 {
					require.LessOrEqual(t, len(f.rented())-2, c.halts)
				} else {
					require.Len(t, f.rented(), 2+3+3, "two old machines, three that failed, and two new ones with their stand-in")
				}
			})
		})
	}
}

// The old machines keep running with the same image, which must not vouch for the new spec.
func TestABadSpecWithAGoodImageHaltsItsRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFleet(t, 20, false, failing(3, 1000, state{"created", "running", "Error response from daemon: mkdir /var/lib/docker: no space left on device"}))
		f.Up()
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("gpu").Shape.DiskGB = 8 }))
		time.Sleep(2 * time.Hour)
		require.NotEmpty(t, f.Status().Groups[0].HaltReason, "after %d machines", len(f.rented()))
		require.LessOrEqual(t, len(f.rented())-2, maxExcuses+4)
	})
}

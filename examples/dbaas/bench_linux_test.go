// This file measures how many machines one core of a shard serves. The shard is a process of its own, with real TLS and
// PostgreSQL. The machines are those of memberstest in real time, and each of their requests makes a full handshake, as curl does.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"iter"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

var databaseCount = flag.Int("databases", 30, "how many databases of three machines the benchmark runs")

// asShard makes the benchmark run the shard. Its value is the name of a file with a handover.
const asShard = "DBAAS_BENCHMARK_RUNS_SHARD"

// handover is what the measured process needs to take a running fleet over.
type handover struct {
	State, Host, Postgres string
	Machines              map[provisioning.RunID][]provisioning.Machine
}

func (h handover) open(ctx context.Context) (*server, pgstore.Config) {
	f := flags{dir: h.State, apiAddress: h.Host + ":8081", homeAddress: h.Host + ":8451"}
	return must(newServer(f, "https://"+h.Host+":8443/a/home", false)), pgstore.Config{Pool: must(pgxpool.New(ctx, h.Postgres)), Name: "a"}
}

// steadyCloud only lists, because a steady fleet makes no other call.
type steadyCloud struct {
	phonehome.Provider
	handover
}

func (c steadyCloud) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for _, m := range c.Machines[run] {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func BenchmarkShard(b *testing.B) {
	if file := os.Getenv(asShard); file != "" {
		var h handover
		require.NoError(b, json.Unmarshal(must(os.ReadFile(file)), &h))
		s, config := h.open(b.Context())
		s.cloud = steadyCloud{handover: h}
		b.Fatal(s.serve(b.Context(), must(pgstore.OpenWait(b.Context(), config))))
	}
	site := newSite(b)
	h := handover{State: site.state, Host: site.host, Postgres: site.startPostgres(), Machines: make(map[provisioning.RunID][]provisioning.Machine)}
	s, config := h.open(b.Context())
	defer config.Pool.Close()
	cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
	machines := memberstest.New(memberstest.Config{Cloud: cloud, Home: s.home, Exec: playEtcd})
	defer machines.Close()
	createDatabases(b, machines, s.home, config)
	for _, m := range cloud.Machines() {
		h.Machines[m.Key.Run] = append(h.Machines[m.Key.Run], provisioning.Machine{Key: m.Key, Lease: m.Lease})
	}

	require.NoError(b, os.WriteFile(site.dir+"/handover", must(json.Marshal(h)), 0o600))
	shard := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=Shard")
	shard.Env, shard.Stdout, shard.Stderr = append(os.Environ(), asShard+"="+site.dir+"/handover", "GOGC=100"), b.Output(), b.Output()
	site.launch(shard, syscall.SIGKILL)
	require.NoError(b, s.writeBalancerCertificate())
	balancer, api := site.startHAProxy(), site.customer("/a")
	await(b, "the shard answers", func() bool { return statusAt(api.url+"0") == http.StatusOK })

	for _, route := range []struct {
		name string
		port int
	}{{"direct", 8451}, {"haproxy", 8443}} {
		network := newNetwork(site.address(route.port), s.home.CA)
		machines.Connect(network)
		time.Sleep(20 * time.Second)
		b.Run(route.name, func(b *testing.B) {
			network.answered.Store(0)
			network.failed.Store(0)
			shardCPU, balancerCPU := cpuSeconds(shard.Process), cpuSeconds(balancer)
			time.Sleep(time.Minute) // in which each cluster probes the store once
			machineSeconds := float64(cloud.LiveTotal()) * b.Elapsed().Seconds()
			b.ReportMetric(machineSeconds/(cpuSeconds(shard.Process)-shardCPU), "machines/core")
			b.ReportMetric((cpuSeconds(balancer)-balancerCPU)/b.Elapsed().Seconds(), "haproxy-cores")
			b.ReportMetric(60*float64(network.answered.Load())/machineSeconds, "requests/machine-minute")
			b.ReportMetric(statField(shard.Process, residentPages)*float64(os.Getpagesize())/1e6, "resident-MB")
			require.Zero(b, network.failed.Load(), "requests have failed, the last with: %v", network.lastFailure.Load())
		})
		for i := range *databaseCount {
			require.Len(b, api.ask("GET", fmt.Sprint(i), "", http.StatusOK).Endpoints, 3)
		}
	}
}

// createDatabases runs the service in this process until all are up.
func createDatabases(b *testing.B, machines *memberstest.Provider, home phonehome.Config, config pgstore.Config) {
	ctx, stop := context.WithTimeout(b.Context(), patience)
	defer stop()
	require.NoError(b, pgstore.Migrate(ctx, config.Pool))
	store, backend, ended := must(pgstore.Open(ctx, config)), must(phonehome.New(machines, home)), make(chan error, 1)
	s := &Service{Manager: must(clusters.Open(ctx, clusters.Config{Backend: backend, Store: store})), RecordDir: b.TempDir()}
	machines.Connect(s.Handler(backend))
	go func() { ended <- s.Run(ctx) }()
	pace := time.Tick(10 * time.Second / time.Duration(*databaseCount)) // so that the reports do not all come at once
	for i := range *databaseCount {
		<-pace
		require.NoError(b, s.PutDatabase(ctx, fmt.Sprint(i), Database{Size: 3}))
	}
	for _, name := range s.Names() {
		must(s.Wait(ctx, name))
	}
	machines.Connect(nil)
	stop()
	require.NoError(b, <-ended)
	require.NoError(b, store.Close())
}

// network sends each request of a machine over a new connection.
type network struct {
	httputil.ReverseProxy
	answered, failed atomic.Int64
	lastFailure      atomic.Value
}

func newNetwork(address, ca string) *network {
	n, roots := new(network), x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca))
	n.Transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, CurvePreferences: []tls.CurveID{tls.X25519}}}
	n.Rewrite = func(r *httputil.ProxyRequest) { r.Out.URL.Host = address }
	n.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode != http.StatusOK {
			return fmt.Errorf("status %s", r.Status)
		}
		n.answered.Add(1)
		return nil
	}
	n.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
		n.lastFailure.Store(err.Error())
		n.failed.Add(1)
		w.WriteHeader(http.StatusBadGateway)
	}
	return n
}

// These are fields of /proc/PID/stat, as proc(5) numbers them. A tick is 10 ms.
const userTicks, systemTicks, residentPages = 14, 15, 24

func statField(p *os.Process, number int) float64 {
	fields := strings.Fields(string(must(os.ReadFile(fmt.Sprint("/proc/", p.Pid, "/stat")))))
	return must(strconv.ParseFloat(fields[number-1], 64))
}

func cpuSeconds(p *os.Process) float64 {
	return (statField(p, userTicks) + statField(p, systemTicks)) / 100
}

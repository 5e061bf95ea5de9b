package outage

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/alerttest"
	"github.com/swactor/provisioning/contrib/pgstore"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

var shape = provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 3}}}

// service is the processes of one run, as Prometheus sees them.
type service struct {
	t         *testing.T
	registry  *prometheus.Registry
	processes []func() provisioning.Status
}

func newService(t *testing.T) *service {
	t.Parallel()
	return &service{t: t, registry: prometheus.NewPedanticRegistry()}
}

// start runs a process until the test ends, and exports its status.
func (s *service) start(status func() provisioning.Status, run func(context.Context)) {
	prometheus.WrapRegistererWith(prometheus.Labels{"job": "fleet", "instance": fmt.Sprint(len(s.processes))}, s.registry).
		MustRegister(promprovisioning.NewCollector(new(metrics.Collector), status))
	s.processes = append(s.processes, status)
	var running sync.WaitGroup
	running.Go(func() { run(s.t.Context()) })
	s.t.Cleanup(running.Wait)
}

// await waits until the status of one of the processes has a property.
func (s *service) await(is func(provisioning.Status) bool, processes ...int) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		for _, i := range processes {
			if is(s.processes[i]()) {
				return true
			}
		}
		return false
	}, 2*time.Minute, 100*time.Millisecond)
}

func drives(s provisioning.Status) bool   { return s.Running && s.Ready == 3 && s.StoreErr() == nil }
func isCutOff(s provisioning.Status) bool { return s.Standby && s.StoreErr() != nil }
func isWell(s provisioning.Status) bool   { return s.StoreErr() == nil }

// alerts checks which alerts fire if the present state lasts for five minutes.
func (s *service) alerts(want ...string) {
	s.t.Helper()
	rules, err := alerttest.New(promprovisioning.Alerts, s.registry)
	require.NoError(s.t, err)
	require.NoError(s.t, rules.Scrape(time.Now()))
	require.Empty(s.t, rules.Fired(), "a takeover wakes nobody")
	require.NoError(s.t, rules.Scrape(time.Now().Add(5*time.Minute)))
	require.Equal(s.t, want, rules.Fired())
}

func TestPostgreSQL(t *testing.T) {
	s, db, backend := newService(t), newPostgres(t), fakebackend.New(fakebackend.Config{})
	admin := db.pool("postgres")
	exec := func(sql string) {
		_, err := admin.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	require.NoError(t, pgstore.Migrate(t.Context(), admin))
	exec("CREATE USER first; CREATE USER second; GRANT ALL ON ALL TABLES IN SCHEMA public TO first, second")
	for _, user := range []string{"first", "second"} {
		config := pgstore.Config{Pool: db.pool(user), Name: "fleet", Monitor: new(metrics.Monitor)}
		s.start(config.Monitor.Status, func(ctx context.Context) {
			assert.NoError(t, pgstore.Lead(ctx, config, provisioning.ControllerConfig{Backend: backend, Shape: shape}, nil))
		})
		s.await(drives, 0)
	}
	require.Eventually(t, func() bool { // it has got past its first poll
		polls, err := admin.Exec(t.Context(), "SELECT FROM pg_stat_activity WHERE usename = 'second' AND query_start > backend_start + '1s'")
		return err == nil && polls.RowsAffected() > 0
	}, time.Minute, 100*time.Millisecond)
	s.alerts()

	exec("ALTER USER second NOLOGIN")
	exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'second'")
	s.await(isCutOff, 1)
	s.alerts("ProvisioningStandbyCutOff")
	exec("ALTER USER second LOGIN")
	s.await(isWell, 1)

	db.crash()
	s.await(isCutOff, 0)
	s.await(isCutOff, 1)
	require.ErrorContains(t, s.processes[1]().StoreErr(), "failed to connect")
	s.alerts("ProvisioningNotRunning", "ProvisioningStoreFailing")

	db.start()
	s.await(drives, 0, 1)
	s.await(isWell, 0)
	s.await(isWell, 1)
	s.alerts()
}

// replicate starts two replicas. With a refusal, they cannot configure a controller.
func (s *service) replicate(etcd *etcdtest.Cluster, refusal error) (all []*replicas.Replica, clients []*clientv3.Client) {
	backend := fakebackend.New(fakebackend.Config{})
	for range 2 {
		client := etcd.Client(s.t)
		r, err := replicas.New(replicas.Config{Etcd: client, Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
			return provisioning.ControllerConfig{Backend: backend}, refusal
		}})
		require.NoError(s.t, err)
		s.start(r.StatusFunc(shape.RunID), func(ctx context.Context) { r.Run(ctx) }) // its hand-over fails without etcd
		all, clients = append(all, r), append(clients, client)
	}
	return all, clients
}

func TestEtcd(t *testing.T) {
	s, etcd := newService(t), etcdtest.Start(t, 1)
	all, clients := s.replicate(etcd, nil)
	require.NoError(t, all[0].Submit(t.Context(), shape))
	s.await(drives, 0)
	s.alerts()

	clients[1].Close() // if it drives the run, the other one takes over
	s.await(isCutOff, 1)
	s.await(func(now provisioning.Status) bool {
		_, owns := all[0].Controller(shape.RunID)
		return owns && drives(now)
	}, 0)
	s.alerts("ProvisioningStandbyCutOff")

	etcd.Members[0].Server.HardStop()
	s.await(isCutOff, 0)
	s.alerts("ProvisioningNotRunning", "ProvisioningStoreFailing")
}

// etcd works, but a deploy has broken the configuration of all replicas.
func TestNoReplicaCanDrive(t *testing.T) {
	s := newService(t)
	all, _ := s.replicate(etcdtest.Start(t, 1), provisioning.ErrInvalidConfig)
	go all[0].Submit(t.Context(), shape) // it waits for an owner
	s.await(func(now provisioning.Status) bool { return !now.Standby }, 0)
	s.alerts("ProvisioningNotRunning")
}

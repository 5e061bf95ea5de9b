package pgstore

import (
	"crypto/rand"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// BenchmarkAgainstBolt lets the stores take turns with 10,000 nodes, and compares the medians.
func BenchmarkAgainstBolt(b *testing.B) {
	type store interface {
		provisioning.Store
		io.Closer
	}
	server, dir := newServer(b), b.TempDir()
	kinds := []string{"boltstore", "direct", "pgbouncer"}
	pools := map[string]*pgxpool.Pool{"direct": poolAt(b, server.port), "pgbouncer": poolAt(b, server.bounce(server.port))}
	times := map[string][]time.Duration{}
	timed := func(name string, do func()) {
		began := time.Now()
		do()
		times[name] = append(times[name], time.Since(began))
	}
	for round := 0; b.Loop(); round++ {
		stores := map[string]store{}
		for _, kind := range kinds {
			start := func() {
				var err error
				if name := fmt.Sprint(kind, round); kind == "boltstore" {
					stores[kind], err = boltstore.Open(filepath.Join(dir, name))
				} else {
					stores[kind], err = Open(b.Context(), Config{Pool: pools[kind], Name: name})
				}
				require.NoError(b, err)
				drive(b, stores[kind], cluster(10_000, nil))
			}
			timed(kind+"all ready", start)
			for range 3 {
				require.NoError(b, stores[kind].Close())
				timed(kind+"restore", start)
			}
		}
		for _, size := range []int{2, 100} {
			for range 50 {
				changes := make([]provisioning.Record, size)
				for i := range changes {
					changes[i] = provisioning.Record{Key: fmt.Sprint("other/", i), Value: make([]byte, 208)} // about the size of a node
					rand.Read(changes[i].Value)
				}
				for _, kind := range kinds {
					timed(fmt.Sprint(kind, "commit ", size), func() { require.NoError(b, stores[kind].Commit(b.Context(), changes)) })
				}
			}
		}
		for _, s := range stores {
			require.NoError(b, s.Close())
		}
	}
	for _, target := range []struct {
		what  string
		ratio float64
	}{{"commit 2", 3}, {"commit 100", 4}, {"all ready", 5}, {"restore", 2}} {
		median := func(kind string) float64 {
			all := slices.Sorted(slices.Values(times[kind+target.what]))
			return all[len(all)/2].Seconds() * 1000
		}
		bolt := median("boltstore")
		direct, bounced := median("direct")/bolt, median("pgbouncer")/bolt
		b.Logf("%-10s boltstore %7.2f ms, direct %.1f times, PgBouncer %.1f times, target %v", target.what, bolt, direct, bounced, target.ratio)
		if max(direct, bounced) > target.ratio {
			b.Errorf("%s misses its target", target.what)
		}
	}
}

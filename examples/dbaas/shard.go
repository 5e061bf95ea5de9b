// This file runs the service as one process of a shard, with its store in PostgreSQL. haproxy.cfg is the balancer.

package main

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/google/renameio/v2"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/pgstore"
)

// The path of a shard's URL is its name.
var shardURL = regexp.MustCompile(`^https://[^/]+/([a-z0-9-]+)$`)

func runShard(ctx context.Context, f flags) error {
	match := shardURL.FindStringSubmatch(f.shardURL)
	if match == nil || f.postgresURL == "" {
		return fmt.Errorf("%w: a shard needs both -postgres URL and -shard https://HOST:PORT/NAME, with a name in lower case", provisioning.ErrInvalidConfig)
	}
	pool, err := pgxpool.New(ctx, f.postgresURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := pgstore.Migrate(ctx, pool); err != nil {
		return err
	}
	config := pgstore.Config{Pool: pool, Name: "dbaas-" + match[1], OnError: func(err error) { log.Print(err) }}
	_, readErr := provisioning.BilledInStore(ctx, pgstore.ReadOnly(pool, config.Name))
	s, err := newServer(f, f.shardURL+"/home", !errors.Is(readErr, pgstore.ErrEmpty))
	if err != nil {
		return err
	}
	s.shard = match[1]
	if err := s.writeBalancerCertificate(); err != nil {
		return err
	}
	if err := s.lead(ctx, config); ctx.Err() == nil {
		return err
	}
	return nil
}

// lead serves whenever this process owns the store. A standby opens no port, so only the leader passes the health check.
func (s *server) lead(ctx context.Context, config pgstore.Config) error {
	for ctx.Err() == nil {
		log.Printf("standing by for %s", config.Name)
		store, err := pgstore.OpenWait(ctx, config)
		if err != nil {
			return err
		}
		// Close lets the standby take over at once.
		if err := errors.Join(s.serve(ctx, store), store.Close()); err != nil {
			log.Printf("no longer leading %s: %v", config.Name, err)
			select {
			case <-ctx.Done():
			case <-time.After(pgstore.DefaultLease): // the standby may do better
			}
		}
	}
	return nil
}

// writeBalancerCertificate gives the balancer a certificate that the machines trust. It has to end their TLS to see the path.
func (s *server) writeBalancerCertificate() error {
	certificate := s.tls.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return err
	}
	return renameio.WriteFile(filepath.Join(s.dir, "balancer.pem"), slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]}),
		[]byte(s.home.CA),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	), 0o600, renameio.WithTempDir(s.dir))
}

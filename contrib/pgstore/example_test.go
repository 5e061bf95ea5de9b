package pgstore_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/fakebackend"
)

// Every process of a service runs this. One drives the cluster, and the others stand by.
func ExampleLead() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	if err := pgstore.Migrate(ctx, pool); err != nil {
		log.Fatal(err)
	}

	backend := fakebackend.New(fakebackend.Config{Start: time.Now()}) // use that of your provider
	go backend.Run(ctx)
	shape := provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "workers", Count: 3}}}

	err = pgstore.Lead(ctx,
		pgstore.Config{Pool: pool, Name: "fleet", OnError: func(err error) { log.Print(err) }},
		provisioning.ControllerConfig{Backend: backend, Shape: shape},
		func(ctx context.Context, c *provisioning.Controller) {
			if c.WaitConverged(ctx, 0) == nil {
				log.Printf("this process leads %d nodes", c.Status().Ready)
			}
		})
	if err != nil {
		log.Fatal(err)
	}
}

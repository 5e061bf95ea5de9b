// Dbaas runs an etcd for each of its customers, on machines that are processes of this computer. README.md has its requests.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/swactor/provisioning/contrib/boltstore"
)

type flags struct {
	dir, apiAddress, homeAddress, postgresURL, shardURL string
	maxMembers                                          uint
}

func main() {
	var f flags
	flag.StringVar(&f.dir, "state", "dbaas.state", "the directory for the store, the machines and the backups")
	flag.StringVar(&f.apiAddress, "listen", "127.0.0.1:8080", "the address for the customers")
	flag.StringVar(&f.homeAddress, "home", "127.0.0.1:8443", "the address for the machines")
	flag.StringVar(&f.postgresURL, "postgres", "", "the URL of the database that has the stores of all shards")
	flag.StringVar(&f.shardURL, "shard", "", "the URL of this shard at the balancer, such as https://127.0.0.1:8443/a")
	flag.UintVar(&f.maxMembers, "members", 0, "how many members all databases may have together; 0 means no limit")
	flag.Parse()
	run := runAlone
	if f.postgresURL != "" || f.shardURL != "" {
		run = runShard
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, f); err != nil {
		log.Fatal(err)
	}
}

// runAlone runs the service as one process, with its store in a file.
func runAlone(ctx context.Context, f flags) error {
	file := filepath.Join(f.dir, "store")
	_, statErr := os.Stat(file)
	s, err := newServer(f, "https://"+f.homeAddress+"/home", statErr == nil)
	if err != nil {
		return err
	}
	store, err := boltstore.Open(file)
	if err != nil {
		return err
	}
	return errors.Join(s.serve(ctx, store), store.Close())
}

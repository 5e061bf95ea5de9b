// Kubernetes runs a Kubernetes cluster for each of its customers, at Hetzner or on machines that are processes of this computer.
// README.md has its requests.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/boltstore"
	hetznerprovisioning "github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/service"
)

type settings struct {
	dir, apiAddress, homeAddress string
	versions                     string
	location, serverType         string
	tolerance                    time.Duration
	key, password                string
}

func main() {
	s := settings{key: os.Getenv("KAAS_KEY"), password: os.Getenv("KAAS_PASSWORD")}
	flag.StringVar(&s.dir, "state", "kaas.state", "the directory for the store, and for local machines")
	flag.StringVar(&s.apiAddress, "listen", "127.0.0.1:8080", "the address for your front end")
	flag.StringVar(&s.homeAddress, "home", "127.0.0.1:8443", "the address for the machines, which they have to reach")
	flag.StringVar(&s.versions, "versions", "1.33.4,1.34.3", "the versions of Kubernetes on offer")
	flag.StringVar(&s.location, "hetzner", "", "rent servers in this location of Hetzner, such as nbg1, and not local machines")
	flag.StringVar(&s.serverType, "type", "cpx22", "the server type at Hetzner")
	flag.DurationVar(&s.tolerance, "tolerance", 5*time.Minute, "how long a machine may be unhealthy before it is replaced")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, s); err != nil {
		log.Fatal(err)
	}
}

func newService(s settings) (*Service, error) {
	key, err := hex.DecodeString(s.key)
	if err != nil || len(key) != 32 || s.password == "" {
		return nil, errors.New(`set KAAS_KEY and KAAS_PASSWORD, each to the output of "openssl rand -hex 32", and keep them`)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	versions := strings.Split(s.versions, ",")
	for _, text := range versions {
		if v, err := version.ParseSemantic(text); err != nil || v.String() != text {
			return nil, fmt.Errorf("-versions: %q is no version such as 1.34.3", text)
		}
	}
	sealer, err := cipher.NewGCMWithRandomNonce(block)
	return &Service{Sealer: sealer, Versions: versions, Tolerance: s.tolerance}, err
}

func newCloud(s settings, home phonehome.Config) (Cloud, phonehome.Provider, error) {
	if s.location == "" {
		provider, err := localmachine.New(localmachine.Config{Dir: filepath.Join(s.dir, "machines"), Script: home.Script, Loopback: true})
		return local{Dir: filepath.Join(s.dir, "balancers")}, provider, err
	}
	config := hetznerprovisioning.Config{Token: os.Getenv("HCLOUD_TOKEN"), SSHKey: os.Getenv("HCLOUD_SSH_KEY"), Script: home.Script}
	h, err := newHetzner(config, s.location, s.serverType)
	return h, h, err
}

// run returns when ctx ends. The clusters keep running.
func run(ctx context.Context, s settings) (err error) {
	kaas, err := newService(s)
	if err != nil {
		return err
	}
	file := filepath.Join(s.dir, "store")
	_, statErr := os.Stat(file)
	home, certificate, err := phonehome.OpenIdentity(s.dir, "https://"+s.homeAddress+"/home", statErr == nil)
	if err != nil {
		return err
	}
	var provider phonehome.Provider
	if kaas.Cloud, provider, err = newCloud(s, home); err != nil {
		return err
	}
	backend, err := phonehome.New(provider, home)
	if err != nil {
		return err
	}
	store, err := boltstore.Open(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if err := kaas.Open(ctx, clusters.Config{Backend: backend, Store: store}); err != nil {
		return err
	}

	listener, err := net.Listen("tcp", s.homeAddress)
	if err != nil {
		return err
	}
	machines, listener := service.Limit(listener, kaas.Machines(backend))
	defer machines.Close()
	customers := &http.Server{Addr: s.apiAddress, Handler: kaas.API(s.password), ReadHeaderTimeout: time.Minute}
	defer customers.Close()

	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() { fail(machines.Serve(tls.NewListener(listener, certificate))) }()
	go func() { fail(customers.ListenAndServe()) }()
	log.Printf("the clusters are at http://%s/clusters/NAME", s.apiAddress)
	if err := kaas.Run(running); err != nil || ctx.Err() != nil {
		return err
	}
	return context.Cause(running)
}

//go:build !unix

// This file simulates machines where there are no process groups. They run no jobs.

package main

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func (s *Service) rentLocally(string, *net.TCPAddr) error {
	s.log.Warn("the machines are simulated and run no jobs, because this is no Unix-like system")
	fake := fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: 5 * time.Second})
	go fake.Run(context.Background())
	s.backend = simulated{fakebackend.Drainer{Backend: fake}, http.NotFoundHandler()}
	return nil
}

type simulated struct {
	fakebackend.Drainer
	http.Handler
}

func (simulated) Authenticate(*http.Request) (none provisioning.ExternalKey, ok bool) { return }

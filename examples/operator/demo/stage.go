//go:build unix

// This file sets up a control plane with the operator's manifests, and runs replicas of the operator beside it.

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/swactor/provisioning/contrib/kube/kubetest"
	"github.com/swactor/provisioning/contrib/kube/kubetest/controlplane"
)

// A stage is a control plane with two replicas of the operator. Their logs and their machines are in dir.
type stage struct {
	*controlplane.ControlPlane
	dir      string
	replicas []*exec.Cmd
}

// newStage builds the operator from the directory source.
func newStage(ctx context.Context, source, dir string) (*stage, error) {
	operator := filepath.Join(dir, "operator")
	if output, err := exec.CommandContext(ctx, "go", "-C", source, "build", "-o", operator, ".").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("building the operator: %w: %s", err, output)
	}
	plane, err := controlplane.Start(dir)
	if err != nil {
		return nil, err
	}
	s := &stage{ControlPlane: plane, dir: dir}
	if err := s.install(ctx, source, operator); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// install applies all manifests, and then does the work of the Deployment, because the control plane has no nodes. The replicas
// share one address, at which only the leader listens.
func (s *stage) install(ctx context.Context, source, operator string) error {
	apply := "kubectl apply -f " + filepath.Join(source, "deploy")
	if _, err := s.Run(ctx, apply+" && kubectl wait --for=condition=Established --timeout=5m crd/fleets.example.com"); err != nil {
		return err
	}
	if err := s.StartControllers(); err != nil {
		return err
	}
	kubeconfig, err := s.ServiceAccount("fleet-system", "fleets")
	if err != nil {
		return err
	}
	address, err := freeAddress()
	if err != nil {
		return err
	}
	for i := range 2 {
		replica := exec.Command(operator, "-kubeconfig", kubeconfig, "-machines", s.machineDir(), "-listen", address, "-url", "https://"+address+"/home")
		if err := s.start(replica, fmt.Sprintf("replica-%d.log", i)); err != nil {
			return err
		}
	}
	return nil
}

func (s *stage) machineDir() string { return filepath.Join(s.dir, "machines") }

func (s *stage) start(replica *exec.Cmd, logName string) error {
	log, err := os.Create(filepath.Join(s.dir, logName))
	if err != nil {
		return err
	}
	defer log.Close()
	replica.Stdout = log
	replica.Stderr = log
	replica.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Otherwise Ctrl-C would reach it too.
	if err := replica.Start(); err != nil {
		return err
	}
	s.replicas = append(s.replicas, replica)
	return nil
}

func freeAddress() (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return listener.Addr().String(), listener.Close()
}

// commandsFor waits until a fleet has a reason, and returns the commands in its message. fleet has the arguments that name it.
func (s *stage) commandsFor(ctx context.Context, fleet, reason string) ([]string, error) {
	const ready = `.status.conditions[?(@.type=="Ready")]`
	if _, err := s.Run(ctx, fmt.Sprintf("kubectl wait %s --timeout=10m --for='jsonpath={%s.reason}=%s'", fleet, ready, reason)); err != nil {
		return nil, err
	}
	message, err := s.Run(ctx, fmt.Sprintf("kubectl get %s -o 'jsonpath={%s.message}'", fleet, ready))
	return kubetest.Commands(message), err
}

// close ends all processes. A local machine ends within a second after its directory is removed.
func (s *stage) close() (err error) {
	for _, replica := range s.replicas {
		err = errors.Join(err, replica.Process.Signal(syscall.SIGTERM), replica.Wait())
	}
	err = errors.Join(err, os.RemoveAll(s.machineDir()))
	time.Sleep(time.Second)
	return errors.Join(err, s.Stop())
}

//go:build unix

// Command demo runs the operator with a real control plane on loopback, two replicas and local machines. It takes a fleet through
// its life, and then leaves the control plane to you until you press Ctrl-C. Run it in the directory of the operator.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "operator-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	fmt.Println("Building the operator, and starting etcd, kube-apiserver and two replicas.")
	s, err := newStage(ctx, ".", dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := tour(ctx, s); err != nil {
		return err
	}

	fmt.Printf("\nThe logs and the machines are in %s. Press Ctrl-C to end, or go on in another terminal with:\n\n", dir)
	fmt.Printf("  export KUBECONFIG=%s\n", s.Kubeconfig)
	<-ctx.Done()
	return nil
}

// tour creates, scales and deletes a fleet.
func tour(ctx context.Context, s *stage) error {
	if err := show(ctx, s, "kubectl apply -f web.yaml"); err != nil {
		return err
	}
	commands, err := s.commandsFor(ctx, "fleet/web", "NewStore")
	if err != nil {
		return err
	}
	fmt.Println("\nA new store needs a confirmation, and the condition of the fleet has the command. The first start then takes about a minute.")
	return show(ctx, s,
		commands[len(commands)-1],
		"kubectl wait fleet/web --for=condition=Ready --timeout=10m",
		"kubectl scale fleet/web --replicas=3",
		"kubectl wait fleet/web --for=condition=Ready --timeout=10m",
		"kubectl get fleets",
		"kubectl delete fleet/web --timeout=10m",
	)
}

// show prints each command with its output.
func show(ctx context.Context, s *stage, commands ...string) error {
	for _, command := range commands {
		fmt.Printf("\n$ %s\n", command)
		output, err := s.Run(ctx, command)
		fmt.Print(output)
		if err != nil {
			return err
		}
	}
	return nil
}

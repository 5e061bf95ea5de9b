//go:build linux || darwin

// Command survive kills a service with SIGKILL while it rents machines, and starts
// it again. No machine is lost or rented twice.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

func main() {
	time.AfterFunc(time.Hour, func() { os.Exit(1) }) // the service and its machines, too, if you kill the demo
	var err error
	switch {
	case len(os.Args) == 3 && os.Args[1] == "service":
		err = service(os.Args[2])
	case len(os.Args) == 3 && os.Args[1] == "machine":
		err = playMachine(os.Args[2])
	case len(os.Args) == 1:
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		err = demo(ctx, os.Stdout)
		stop()
	default:
		err = errors.New("survive: takes no arguments")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// done is the last line that the service writes.
const done = "the cluster is as desired"

// service runs the cluster of cluster.json. It needs no orderly end: kill it, and
// start it again.
func service(dir string) error {
	ctx := context.Background()
	var shape provisioning.ClusterShape
	text, err := os.ReadFile(filepath.Join(dir, "cluster.json"))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &shape); err != nil {
		return err
	}
	backend, err := newBackend(dir)
	if err != nil {
		return err
	}

	// OpenWait, because a process that the last service was just starting when it was
	// killed keeps the file open for a moment.
	store, err := boltstore.OpenWait(ctx, filepath.Join(dir, "cluster.db"))
	if err != nil {
		return err
	}
	defer store.Close()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Store:   store,
		Shape:   shape, // its generation is 0: it takes effect if the file has changed
		Backend: backend,
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventReady {
				fmt.Println(e.Node, "is ready")
			}
		},
	})
	if err != nil {
		return err
	}
	if len(shape.Groups) == 0 {
		if err := controller.Teardown(ctx); err != nil {
			return err
		}
		fmt.Println(done)
		return nil
	}
	go func() {
		if err := controller.WaitConverged(ctx, 0); err != nil {
			fmt.Println(err) // such as a halted rollout, during which the old machines are still repaired
			return
		}
		fmt.Println(done)
	}()
	return controller.Run(ctx)
}

// configure writes cluster.json.
func configure(dir string, run provisioning.RunID, groups ...provisioning.NodeGroupSpec) error {
	text, err := json.Marshal(provisioning.ClusterShape{RunID: run, Groups: groups})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "cluster.json"), text, 0o600)
}

// group returns a group whose machines take some time to boot.
func group(id provisioning.NodeGroupID, count int, image, boot string) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: image},
		Rollout: provisioning.Rollout{Surge: 1},
		Boot:    provisioning.BootSpec{Env: map[string]string{"BOOT_TIME": boot}}}
}

// live runs the service in a process of its own. It kills the process with SIGKILL
// when enough returns true for a line of its output, or when ctx is done. It
// returns false if the process had ended well before.
func live(ctx context.Context, dir string, enough func(line string) bool) (killed bool, _ error) {
	exe, err := os.Executable()
	if err != nil {
		return false, err
	}
	cmd := exec.Command(exe, "service", dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return false, err
	}
	if err := cmd.Start(); err != nil {
		return false, err
	}
	defer context.AfterFunc(ctx, func() { cmd.Process.Kill() })() // fails only if the process has ended
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if enough(lines.Text()) {
			cmd.Process.Kill()
		}
	}
	err = cmd.Wait()
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() && status.Signal() == syscall.SIGKILL {
		return true, nil
	}
	return false, err
}

// demo runs the service five times, and checks the machines after each.
func demo(ctx context.Context, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "survive-")
	if err != nil {
		return err
	}
	b, err := newBackend(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.killAll(), os.RemoveAll(dir)) }()

	for _, life := range []struct {
		text            string
		image           string // empty: a teardown
		ready           int    // kill the service after this many nodes; 0: once all is done
		running, rented int    // machines afterwards, if all is done
	}{
		{"A service rents 5 machines. Each is a process of its own.", "v1", 3, 0, 0},
		{"The service starts again. It continues with the same machines.", "v1", 0, 5, 5},
		{"A new image replaces one machine after another. Each group rents one more for that time.", "v2", 3, 0, 0},
		{"The service starts again. It continues with the update.", "v2", 0, 5, 12},
		{"The cluster is torn down.", "", 0, 0, 12},
	} {
		fmt.Fprintln(out, life.text)
		var groups []provisioning.NodeGroupSpec
		if life.image != "" {
			groups = append(groups, group("web", 3, life.image, "300ms"), group("db", 2, life.image, "900ms"))
		}
		if err := configure(dir, "survive", groups...); err != nil {
			return err
		}
		ready := 0
		killed, err := live(ctx, dir, func(line string) bool {
			fmt.Fprintln(out, "   ", line)
			if strings.HasSuffix(line, "is ready") {
				ready++
			}
			return ready > 0 && ready == life.ready || line == done && groups != nil
		})
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		end := "The service has ended."
		if killed {
			end = "kill -9: the service is dead."
		}
		running, rented, err := b.count()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "    %s %d machines run, %d were ever rented.\n", end, running, rented)
		if life.ready == 0 && (running != life.running || rented != life.rented) {
			return fmt.Errorf("survive: %d machines should run, and %d should have been rented", life.running, life.rented)
		}
	}
	return nil
}

// Package controlplane runs a real Kubernetes control plane on loopback, for what the server of package kubetest cannot show:
// schemas, permissions, the garbage collector and the deletion of namespaces. It has no nodes, so it runs no pods.
//
// It needs etcd, kube-apiserver, kube-controller-manager and kubectl in the PATH, and downloads nothing.
package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// startTimeout allows for a computer that is busy with other tests.
const startTimeout = 3 * time.Minute

// ErrMissing means that a program is not in the PATH.
var ErrMissing = errors.New("controlplane: a program is missing")

// ControlPlane is a running control plane.
type ControlPlane struct {
	// Config and the file Kubeconfig are those of an administrator.
	Config     *rest.Config
	Kubeconfig string

	dir         string
	plane       envtest.ControlPlane
	controllers *exec.Cmd
}

// Start starts an empty control plane, and writes its kubeconfig files to dir. The error may wrap [ErrMissing].
func Start(dir string) (*ControlPlane, error) {
	paths := make(map[string]string)
	for _, program := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kubectl"} {
		path, err := exec.LookPath(program)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMissing, err)
		}
		paths[program] = path
	}

	c := &ControlPlane{dir: dir}
	c.plane.Etcd = &envtest.Etcd{Path: paths["etcd"], StartTimeout: startTimeout, StopTimeout: startTimeout}
	c.plane.APIServer = &envtest.APIServer{Path: paths["kube-apiserver"], StartTimeout: startTimeout, StopTimeout: startTimeout}
	// Otherwise the server needs a default route, and publishes the address of this computer.
	c.plane.APIServer.Configure().Set("advertise-address", "127.0.0.1").Set("endpoint-reconciler-type", "none")
	c.plane.APIServer.Configure().Set("shutdown-watch-termination-grace-period", "1s")
	if err := c.plane.Start(); err != nil {
		return nil, err
	}

	var err error
	c.Config, c.Kubeconfig, err = c.addUser(envtest.User{Name: "admin", Groups: []string{"system:masters"}})
	if err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// StartControllers starts the garbage collector and the controller that empties deleted namespaces. They are slow to notice a
// new kind, so install your CRDs first.
func (c *ControlPlane) StartControllers() error {
	controllers := exec.Command("kube-controller-manager", "--kubeconfig", c.Kubeconfig, "--secure-port=0", "--leader-elect=false",
		"--controllers=namespace-controller,garbage-collector-controller")
	if err := controllers.Start(); err != nil {
		return err
	}
	c.controllers = controllers
	return nil
}

// ServiceAccount returns a kubeconfig file that has the permissions of a service account.
func (c *ControlPlane) ServiceAccount(namespace, name string) (kubeconfig string, err error) {
	_, kubeconfig, err = c.addUser(envtest.User{Name: "system:serviceaccount:" + namespace + ":" + name})
	return kubeconfig, err
}

func (c *ControlPlane) addUser(user envtest.User) (config *rest.Config, kubeconfig string, err error) {
	added, err := c.plane.AddUser(user, &rest.Config{QPS: -1})
	if err != nil {
		return nil, "", err
	}
	text, err := added.KubeConfig()
	if err != nil {
		return nil, "", err
	}
	kubeconfig = filepath.Join(c.dir, strings.ReplaceAll(user.Name, ":", "-")+".kubeconfig")
	return added.Config(), kubeconfig, os.WriteFile(kubeconfig, text, 0o600)
}

// Run gives a command line to a shell in which kubectl acts as the administrator, and returns its output. An error includes
// the standard error.
func (c *ControlPlane) Run(ctx context.Context, command string) (string, error) {
	var stderr strings.Builder
	shell := exec.CommandContext(ctx, "sh", "-c", command)
	shell.Env = append(os.Environ(), "KUBECONFIG="+c.Kubeconfig, "KUBECACHEDIR="+filepath.Join(c.dir, "cache"))
	shell.Stderr = &stderr
	shell.WaitDelay = time.Second
	output, err := shell.Output()
	if err != nil {
		return string(output), fmt.Errorf("%s: %w: %s", command, err, stderr.String())
	}
	return string(output), nil
}

// Stop ends all servers, and deletes their data.
func (c *ControlPlane) Stop() error {
	var err error
	if c.controllers != nil {
		err = c.controllers.Process.Kill()
		_ = c.controllers.Wait() // It can only report that signal.
	}
	return errors.Join(err, c.plane.Stop())
}

// This file runs a job with the start script for vast.ai, through a mapped port.

package laptop

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

// vast has one offer. Like a container, its machine has neither cloud-init nor host keys.
type vast struct {
	*laptop
	mu       sync.Mutex
	machine  *guest.Machine
	instance string // as JSON, or empty
}

func (v *vast) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch r.Method {
	case http.MethodPut:
		assert.NoError(v, v.create(r))
	case http.MethodDelete:
		v.machine.Destroy()
		v.instance = ""
	}
	fmt.Fprintf(w, `{"success": true, "offers": [{"id": 1, "dph_total": 0.5}], "new_contract": 1, "instances": [%s]}`, v.instance)
}

func (v *vast) create(r *http.Request) (err error) {
	var order struct {
		Label, OnStart string
		Env            map[string]string
	}
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
		return err
	}
	assert.Nil(v, v.machine, "a second machine is rented")
	assert.Contains(v, order.Env, "-p 10022:10022")
	assert.LessOrEqual(v, len(order.OnStart), 4048)
	v.Log("characters in the start script:", len(order.OnStart))
	// A container has no ssh.service. Here it would fail for lack of keys, and each failure removes /run/sshd, which the
	// server of the start script needs.
	const withoutService = "#!/bin/sh\nsystemctl mask --now ssh.service\n"
	if v.machine, err = guest.BootWithoutCloudInit(v.T, withoutService+order.OnStart); err != nil {
		return err
	}
	v.instance = fmt.Sprintf(`{"id": 1, "label": %q, "actual_status": "running", "public_ipaddr": %q, "ports": {"10022/tcp": [{"HostPort": "41234"}]}}`,
		order.Label, v.publish(v.machine, 41234, 10022))
	return nil
}

func TestAJobAtVastAI(t *testing.T) {
	v := &vast{laptop: newLaptop(t)}
	v.useProvider(v)
	v.write("token", "test")
	v.write("input", "data\n")
	v.write("provisiond.yaml", fmt.Sprintf(`version: 3
run: bert
home: {via: ssh}
providers: {vast: {vastai: {tokenFile: token, url: %q}}}
groups:
  train:
    shape: {image: pytorch/pytorch, maxPricePerHour: 1}
    files: .
    command: cp input "$SWACTOR_OUTPUTS"
    task: {maxDuration: 1h, outputs: results}
`, v.api))
	require.Zero(t, v.exitStatus(v.start()))
	got, err := os.ReadFile(filepath.Join(v.dir, "results/train/latest/0/input"))
	require.NoError(t, err)
	assert.Equal(t, "data\n", string(got))
	v.mu.Lock()
	defer v.mu.Unlock()
	assert.Empty(t, v.instance)
}

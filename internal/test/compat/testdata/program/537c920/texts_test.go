// This file compares the texts that stay at providers and on machines.

package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	p "github.com/swactor/provisioning"
	ec2 "github.com/swactor/provisioning/contrib/ec2"
	hetzner "github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/contrib/sshboot"
	vast "github.com/swactor/provisioning/contrib/vastai"
)

var secret = sshboot.Secret("0123456789abcdef0123456789abcdef")

// texts returns what a build derives and leaves at providers and on machines.
func texts(t *testing.T) map[string][]any {
	all := map[string][]any{}
	add := func(kind string, values ...any) { all[kind] = append(all[kind], values...) }
	keys := []p.ExternalKey{{Run: "farm", Node: "w-0", Attempt: 1}, {Run: "Färm 2", Node: "GPU_é-1-17", Attempt: 4711},
		{Run: p.RunID(strings.Repeat("r", 253)), Node: p.NewLogicalNodeID(p.NodeGroupID(strings.Repeat("g", 100)), 1<<20-1), Attempt: math.MaxUint64 - 1}}
	for _, key := range keys {
		parsed, ok := key.Run.ParseLabel(key.Label())
		add("tokens", key.Token(), key.TokenFor("disk"), key.UUID(), p.RunToken(key.Run))
		add("names", key.Name(32), key.Name(63), key.Name(253))
		add("labels", key.Label(), key.Labels("x-"), ok && parsed == key)
		add("sessions", sshboot.Session(key))
		for _, s := range []sshboot.Secret{secret, sshboot.Secret(string(secret) + "\n")} { // machines run with either
			add("ssh-keys", s.LoginKey().PublicKey().Marshal(), s.HostKey(key).PublicKey().Marshal(), s.HostKeyFile(key))
			add("seeds", s.CloudConfig(key), s.Shell(key))
		}
	}
	add("variables", sshboot.RunVariable, sshboot.NodeVariable, sshboot.AttemptVariable, sshboot.AddressVariable, sshboot.TokenVariable, sshboot.ExitRefused)
	add("shape-json", shape())

	// create returns the body of the create that a provider sends to a server of this test.
	create := func(mark string, provider func(url string) (sshboot.Provider, error)) (text string, fields map[string]any) {
		bodies := make(chan string, 100)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), mark) {
				bodies <- string(body)
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"servers":[],"instances":[],"offers":[{"id":1,"dph_total":0.1}]}`)
		}))
		defer server.Close()
		backend, err := provider(server.URL)
		must(t, err)
		spec := p.LogicalNodeSpec{Shape: shape().Groups[0].Shape}
		spec.Shape.DiskGB = 0
		if _, err = backend.CreateLease(t.Context(), p.CreateLeaseRequest{Key: keys[1], Spec: spec, SlotAttempt: 1}); len(bodies) == 0 {
			t.Fatalf("no request has %q: %v", mark, err)
		}
		text = <-bodies
		if strings.HasPrefix(text, "{") { // that of EC2 is a form
			must(t, json.Unmarshal([]byte(text), &fields))
		}
		return text, fields
	}
	form, _ := create("RunInstances", func(url string) (sshboot.Provider, error) {
		return ec2.New(ec2.Config{URL: url, Region: "north", Secret: secret, Credentials: func(context.Context) (ec2.Credentials, error) {
			return ec2.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
		}})
	})
	add("ec2-create", strings.Split(form, "&")) // all of it: EC2 refuses a token that comes back with other parameters
	_, server := create("server_type", func(url string) (sshboot.Provider, error) {
		return hetzner.New(hetzner.Config{URL: url, Token: "test", SSHKey: "test", Secret: secret})
	})
	add("hetzner-labels", server["name"], server["labels"])
	_, order := create("onstart", func(url string) (sshboot.Provider, error) {
		return vast.New(vast.Config{URL: url, APIKey: "test", Secret: secret})
	})
	add("vastai-label", order["label"], order["env"])
	_, request := create("flavorRef", newOpenStack)
	server = request["server"].(map[string]any)
	add("openstack-labels", server["name"], server["metadata"])
	add("vsphere-labels", vsphereLabels(t, keys[1])...)
	add("libvirt-labels", libvirtLabels(t, keys[1]))
	return all
}

func TestWriteTexts(t *testing.T) { save(t, "texts.json", texts(t)) }
func TestReadTexts(t *testing.T)  { sameAsSaved(t, "texts.json", texts(t)) }

// This file has the providers whose create is one HTTP request, or one command.

package labels

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gophercloud/gophercloud/v2"

	p "github.com/swactor/provisioning"
	command "github.com/swactor/provisioning/contrib/command"
	ec2 "github.com/swactor/provisioning/contrib/ec2"
	hetzner "github.com/swactor/provisioning/contrib/hetzner"
	openstack "github.com/swactor/provisioning/contrib/openstack"
	vastai "github.com/swactor/provisioning/contrib/vastai"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

type creator interface {
	CreateLease(context.Context, p.CreateLeaseRequest) (p.CreateLeaseResult, error)
}

func createRequest(key p.ExternalKey, shape p.NodeShape) p.CreateLeaseRequest {
	return p.CreateLeaseRequest{Key: key, SlotAttempt: 1, Spec: p.LogicalNodeSpec{Shape: shape}}
}

// bodyOfCreate returns the first request that contains a text. The server fails it, and answers all others with empty lists.
func bodyOfCreate(t *testing.T, key p.ExternalKey, text string, open func(url string) (creator, error)) []byte {
	bodies := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		if !strings.Contains(string(body), text) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"servers":[],"instances":[],"offers":[{"id":1,"dph_total":0.1}]}`)
			return
		}
		select {
		case bodies <- body:
		default:
		}
		w.WriteHeader(http.StatusInternalServerError)
	}))
	defer server.Close()
	provider, err := open(server.URL)
	fixture.Must(t, err)
	shape := p.NodeShape{Image: "v1", InstanceType: "large", Region: "north", MaxPricePerHour: new(0.35), Interruptible: true, GPUName: "G 1"}
	if _, err = provider.CreateLease(t.Context(), createRequest(key, shape)); len(bodies) == 0 {
		t.Fatalf("no request has %q: %v", text, err)
	}
	return <-bodies
}

// pick returns some fields of a request, all of which have to exist.
func pick(t *testing.T, fields map[string]any, names ...string) marks {
	picked := marks{}
	for _, name := range names {
		if picked[name] = fields[name]; fields[name] == nil {
			t.Fatalf("the request lacks %s: %v", name, fields)
		}
	}
	return picked
}

func TestEC2(t *testing.T) {
	expectSameMarks(t, "ec2.json", func(t *testing.T, key p.ExternalKey) marks {
		form, err := url.ParseQuery(string(bodyOfCreate(t, key, "RunInstances", func(url string) (creator, error) {
			credentials := func(context.Context) (ec2.Credentials, error) {
				return ec2.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
			}
			return ec2.New(ec2.Config{URL: url, Region: "north", Secret: []byte(secret), Credentials: credentials, KeepDisks: true}) // the server knows no image
		})))
		fixture.Must(t, err)
		all := marks{"ClientToken": form.Get("ClientToken")}
		for name := range form {
			if tag, isKey := strings.CutSuffix(name, ".Key"); isKey {
				all[form.Get(name)] = form.Get(tag + ".Value")
			}
		}
		return all
	})
}

func TestHetzner(t *testing.T) {
	expectSameMarks(t, "hetzner.json", func(t *testing.T, key p.ExternalKey) marks {
		body := bodyOfCreate(t, key, "server_type", func(url string) (creator, error) {
			return hetzner.New(hetzner.Config{URL: url, Token: "test", SSHKey: "test", Secret: []byte(secret)})
		})
		return pick(t, fixture.Decode[marks](t, body), "name", "labels")
	})
}

func TestVastAI(t *testing.T) {
	expectSameMarks(t, "vastai.json", func(t *testing.T, key p.ExternalKey) marks {
		body := bodyOfCreate(t, key, "onstart", func(url string) (creator, error) {
			return vastai.New(vastai.Config{URL: url, APIKey: "test", Secret: []byte(secret)})
		})
		return pick(t, fixture.Decode[marks](t, body), "label")
	})
}

func TestOpenStack(t *testing.T) {
	expectSameMarks(t, "openstack.json", func(t *testing.T, key p.ExternalKey) marks {
		body := bodyOfCreate(t, key, "flavorRef", func(url string) (creator, error) {
			client := &gophercloud.ProviderClient{ReauthFunc: func(context.Context) error { return nil }}
			compute := &gophercloud.ServiceClient{ProviderClient: client, Endpoint: url + "/"}
			return openstack.New(openstack.Config{Secret: []byte(secret), Compute: compute})
		})
		return pick(t, fixture.Decode[struct{ Server marks }](t, body).Server, "name", "metadata")
	})
}

// emptyAccount is a program for contrib/command. It notes the variables of a create in the file $1.
const emptyAccount = `case $2 in
create) printenv MACHINE_RUN MACHINE_NAME MACHINE_LABEL MACHINE_UUID >"$1" && echo vm1 ;;
*) echo '[]' ;;
esac`

func TestCommand(t *testing.T) {
	expectSameMarks(t, "command.json", func(t *testing.T, key p.ExternalKey) marks {
		file := filepath.Join(t.TempDir(), "variables")
		provider, err := command.New(command.Config{Command: []string{"sh", "-c", emptyAccount, "sh", file}, Secret: []byte(secret)})
		fixture.Must(t, err)
		created, err := provider.CreateLease(t.Context(), createRequest(key, p.NodeShape{}))
		fixture.Must(t, err)
		variables, err := os.ReadFile(file)
		fixture.Must(t, err)
		return marks{"lease": created.Lease, "variables": string(variables)}
	})
}

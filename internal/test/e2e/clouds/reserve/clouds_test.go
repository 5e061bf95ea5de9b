// This file sets up the test servers of the clouds, and their providers.

package reserve

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	"github.com/swactor/provisioning"
	ec2provisioning "github.com/swactor/provisioning/contrib/ec2"
	"github.com/swactor/provisioning/contrib/ec2/ec2server"
	gceprovisioning "github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/contrib/gce/gceserver"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/phonehome"
)

// wireURL is for a [providertest.Wire], which connects to nothing.
const wireURL = "http://127.0.0.1:1"

// power is the state of a machine at its cloud.
type power int

const (
	changing power = iota
	running
	stopped
)

// cloud is a test server.
type cloud struct {
	shape provisioning.NodeShape
	// unstoppable is an alternative whose machines cannot be in a reserve, because of unstoppableField.
	unstoppable      provisioning.NodeShape
	unstoppableField string

	open        func(*testing.T) phonehome.Provider // for a new process
	billed      func() map[provisioning.ExternalKey]power
	sellOutOnce func() // for the next start
}

func keyOf(t *testing.T, label string) provisioning.ExternalKey {
	key, ok := run.ParseLabel(label)
	assert.True(t, ok, label)
	return key
}

func newEC2(t *testing.T) cloud {
	server := ec2server.New()
	server.StopTime, server.StartTime = 30*time.Second, 5*time.Second
	t.Cleanup(func() { assert.Zero(t, server.StartFailuresLeft()) })
	return cloud{
		shape:       provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro"},
		unstoppable: provisioning.NodeShape{Interruptible: true}, unstoppableField: "interruptible",
		open: func(t *testing.T) phonehome.Provider {
			provider, err := ec2provisioning.New(ec2provisioning.Config{
				Region: "eu-central-1", Script: home.Script, Lifetime: lifetime, FixedLifetime: true,
				URL: wireURL, HTTPClient: &http.Client{Transport: &providertest.Wire{Handler: server}},
				Credentials: func(context.Context) (ec2provisioning.Credentials, error) {
					return ec2provisioning.Credentials{AccessKeyID: "id", SecretAccessKey: "secret"}, nil
				},
			})
			require.NoError(t, err)
			return provider
		},
		billed: func() map[provisioning.ExternalKey]power {
			billed := make(map[provisioning.ExternalKey]power)
			for _, i := range server.Billed() {
				for _, tag := range i.Tags {
					if tag.Key == "swactor:key" {
						billed[keyOf(t, tag.Value)] = map[string]power{"running": running, "stopped": stopped}[i.State]
					}
				}
			}
			return billed
		},
		sellOutOnce: func() { server.FailStart("Server.InsufficientInstanceCapacity") },
	}
}

func newGCE(t *testing.T) cloud {
	server, err := gceserver.New()
	require.NoError(t, err)
	server.CreateTime, server.DeleteTime, server.StopTime, server.StartTime = 15*time.Second, 45*time.Second, 45*time.Second, 10*time.Second
	return cloud{
		shape:       provisioning.NodeShape{Image: gceserver.Image, InstanceType: gceserver.MachineType, Zone: gceserver.Zone, Interruptible: true},
		unstoppable: provisioning.NodeShape{Image: "projects/debian-cloud/global/images/family/debian-12"}, unstoppableField: "image",
		open: func(t *testing.T) phonehome.Provider {
			t.Cleanup(func() {
				assert.NoError(t, server.Err())
				assert.Empty(t, server.Disks())
			})
			client := &http.Client{Transport: &oauth2.Transport{
				Source: oauth2.StaticTokenSource(&oauth2.Token{AccessToken: gceserver.Token}), Base: &providertest.Wire{Handler: server}}}
			service, err := compute.NewService(t.Context(), option.WithHTTPClient(client), option.WithEndpoint(wireURL+"/compute/v1/"))
			require.NoError(t, err)
			provider, err := gceprovisioning.New(gceprovisioning.Config{Service: service, Project: gceserver.Project, Script: home.Script, Lifetime: lifetime})
			require.NoError(t, err)
			return provider
		},
		billed: func() map[provisioning.ExternalKey]power {
			billed := make(map[provisioning.ExternalKey]power)
			for _, id := range server.Instances() {
				server.Edit(id, func(in *compute.Instance) {
					if in == nil { // it has just been deleted
						return
					}
					for _, item := range in.Metadata.Items {
						if item.Key == "swactor-key" {
							billed[keyOf(t, *item.Value)] = map[string]power{"RUNNING": running, "TERMINATED": stopped}[in.Status]
						}
					}
				})
			}
			return billed
		},
		sellOutOnce: func() { gceserver.SellOutOnce(server) },
	}
}

package gceprovisioning

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/phonehome"
)

func TestDefaultInstance(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		req := first()
		req.Spec.Shape.DiskGB = 50
		lease := p.rent(p.open(Config{}), req).Lease
		require.EqualValues(t, gcetest.Zone+"/"+req.Key.Name(63), lease)
		made := p.only()
		require.EqualValues(t, 50, made.Disks[0].DiskSizeGb)
		require.Empty(t, made.ServiceAccounts)
		require.Nil(t, made.Tags)
		require.Empty(t, made.NetworkInterfaces[0].Subnetwork)
		require.Equal(t, new(compute.Scheduling), made.Scheduling)
		require.Contains(t, made.entry("user-data"), secret.CloudConfig(req.Key))
		require.Contains(t, made.entry("user-data"), "set_host_keys = false")
		// Later releases have to find these.
		require.Equal(t, req.Key.Labels("swactor-"), made.Labels)
		require.Equal(t, req.Key.Label(), made.entry("swactor-key"))
	})
}

// A file can hold the fields of the first day. The server checks them against the discovery document.
func TestPlainFields(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		var config Config
		require.NoError(t, json.Unmarshal([]byte(`{"subnetwork": "fleet", "noPublicAddress": true, "tags": ["ssh"],
			"serviceAccount": "agent@fleet.iam.gserviceaccount.com", "diskType": "pd-balanced"}`), &config))
		provider, req := p.open(config), first()
		req.Spec.Shape.Zone = gcetest.OtherZone
		lease, made := p.rent(provider, req).Lease, p.only()
		require.Equal(t, "regions/europe-west4/subnetworks/fleet", made.NetworkInterfaces[0].Subnetwork)
		require.Equal(t, []string{"ssh"}, made.Tags.Items)
		require.Equal(t, []*compute.ServiceAccount{{Email: config.ServiceAccount, Scopes: []string{"https://www.googleapis.com/auth/cloud-platform"}}}, made.ServiceAccounts)
		require.Empty(t, made.NetworkInterfaces[0].AccessConfigs)
		found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: lease})
		require.NoError(t, err)
		require.Equal(t, made.NetworkInterfaces[0].NetworkIP, found.Endpoint.Host)
		wanted, err := provider.describe(req) // an instance does not show the type of its disk
		require.NoError(t, err)
		require.Equal(t, "zones/europe-west4-b/diskTypes/pd-balanced", wanted.Disks[0].InitializeParams.DiskType)
	})
}

func TestSubnetworkOfASharedVPC(t *testing.T) {
	const path = "projects/host/regions/us-central1/subnetworks/fleet"
	inProject(t, func(t *testing.T, p *project) {
		provider, far := p.open(Config{Subnetwork: path}), group
		require.Empty(t, provider.ValidateGroup(group))
		p.rent(provider, first())
		require.Equal(t, path, p.only().NetworkInterfaces[0].Subnetwork)
		far.Shape.Zone = gcetest.OtherZone
		require.Equal(t, []provisioning.ShapeFault{{Field: "shape.zone", Problem: "must be in the region of the subnetwork, us-central1"}}, provider.ValidateGroup(far))
	})
}

// The hook passes the same values to all creates, so they must stay as they are.
func TestInstanceIsMerged(t *testing.T) {
	shared := func() *compute.Instance {
		return &compute.Instance{
			Labels: map[string]string{"team": "hook", "env": "ci", labelRun: "mine"},
			Metadata: &compute.Metadata{Items: []*compute.MetadataItems{
				{Key: "user-data", Value: new("#!/bin/sh\necho hook")}, {Key: "enable-oslogin", Value: new("false")}}},
			Scheduling: &compute.Scheduling{PreemptionNoticeDuration: &compute.Duration{Seconds: 120}},
			Disks: []*compute.AttachedDisk{
				{InitializeParams: &compute.AttachedDiskInitializeParams{Labels: map[string]string{"use": "cache"}}},
				{InitializeParams: &compute.AttachedDiskInitializeParams{DiskName: "archive"}},
				{Type: "SCRATCH", InitializeParams: new(compute.AttachedDiskInitializeParams)},
			},
		}
	}
	inProject(t, func(t *testing.T, p *project) {
		own, req := shared(), first()
		req.Spec.Shape.Interruptible, req.Spec.Shape.ProviderLabels = true, map[string]string{"team": "shape"}
		provider := p.open(Config{UserData: "#!/bin/sh\necho config", Lifetime: time.Hour, Instance: func(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
			in.Name, in.Labels, in.Metadata, in.Scheduling, in.Disks = "mine", own.Labels, own.Metadata, own.Scheduling, append(in.Disks, own.Disks...)
		}})
		destroy := p.rent(provider, req)
		require.Equal(t, shared(), own)

		made, labels := p.only(), req.Key.Labels("swactor-")
		labels["team"] = "shape"
		withUse := maps.Clone(labels)
		withUse["use"] = "cache"
		require.ElementsMatch(t, []map[string]string{labels, withUse, nil}, slices.Collect(maps.Values(p.Disks())))
		labels["env"] = "ci"
		require.Equal(t, labels, made.Labels)
		require.True(t, made.Disks[3].AutoDelete)
		require.Equal(t, "false", made.entry("enable-oslogin"))
		for _, part := range []string{"echo hook", "echo config", secret.CloudConfig(req.Key)} {
			require.Contains(t, made.entry("user-data"), part)
		}
		require.Equal(t, &compute.Scheduling{
			ProvisioningModel: "SPOT", InstanceTerminationAction: "DELETE", OnHostMaintenance: "TERMINATE", AutomaticRestart: new(false),
			MaxRunDuration: &compute.Duration{Seconds: 3600}, PreemptionNoticeDuration: &compute.Duration{Seconds: 120},
		}, made.Scheduling)

		require.NoError(t, provider.DestroyLease(t.Context(), destroy))
		require.Equal(t, []string{"archive"}, slices.Collect(maps.Keys(p.Disks())))
	})
}

func TestBadInstanceIsNotSent(t *testing.T) {
	for want, edit := range map[string]func(*compute.Instance){
		"DeletionProtection": func(in *compute.Instance) { in.DeletionProtection = true },
		"user data must begin": func(in *compute.Instance) {
			in.Metadata.Items = []*compute.MetadataItems{{Key: "user-data", Value: new("apt-get install agent")}}
		},
	} {
		inProject(t, func(t *testing.T, p *project) {
			provider := p.open(Config{Instance: func(_ provisioning.CreateLeaseRequest, in *compute.Instance) { edit(in) }})
			_, err := provider.CreateLease(t.Context(), first())
			providertest.Failed(t, err, provisioning.ClassNotStarted, ErrConfig)
			require.ErrorContains(t, err, want)
			require.Zero(t, p.Calls(gcetest.Insert))
		})
	}
}

// The test plays the machines: each reports with the credential in its user data.
func TestWithPhonehome(t *testing.T) {
	credential := regexp.MustCompile(`(?m)^credential=(.*)$`)
	inProject(t, func(t *testing.T, p *project) {
		home := phonehome.Config{URL: "https://127.0.0.1/home", Secret: []byte(strings.Repeat("s", 32))}
		backend, err := phonehome.New(p.open(Config{Script: home.Script}), home)
		require.NoError(t, err)
		report := func(state string) {
			for _, id := range p.Instances() {
				var userData string
				p.Edit(id, func(in *compute.Instance) { userData = (*instance)(in).entry("user-data") })
				require.NotContains(t, userData, "ssh_keys")
				r := httptest.NewRequest(http.MethodPost, "/home", strings.NewReader("agent=a1&state="+state))
				r.Header.Set("Authorization", "Bearer "+credential.FindStringSubmatch(userData)[1])
				r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
				answer := httptest.NewRecorder()
				backend.ServeHTTP(answer, r)
				require.Equal(t, http.StatusOK, answer.Code, answer.Body)
			}
		}
		group := group
		group.Boot.StartSwactorCommand = "agent"
		controller, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: backend, Store: provisioning.NoStore, Shape: provisioning.ClusterShape{RunID: "home", Groups: []provisioning.NodeGroupSpec{group}}})
		require.NoError(t, err)
		var running sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer running.Wait()
		defer stop()
		running.Go(func() { assert.NoError(t, controller.Run(ctx)) })
		for _, state := range []string{"starting", "ready"} {
			time.Sleep(30 * time.Second)
			report(state)
		}
		require.NoError(t, controller.WaitConverged(ctx, 0))
		require.Equal(t, group.Count, p.Calls(gcetest.Insert))

		running.Go(func() {
			defer stop()
			assert.NoError(t, controller.Teardown(ctx))
		})
		time.Sleep(time.Second)
		report("ended")
		running.Wait()
		_, err = controller.Close(t.Context())
		require.NoError(t, err)
		p.requireEmpty()
	})
}

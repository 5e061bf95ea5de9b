// Package gceprovisioning rents instances of Google Compute Engine.
package gceprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// DefaultSettle is how long a create may take to show its instance or its operation.
// Google publishes no figure.
const DefaultSettle = time.Minute

// The range that Google allows for the run time of an instance.
const (
	minLifetime = 30 * time.Second
	maxLifetime = 120 * 24 * time.Hour
)

// Config configures a [Provider]. Service and Project are required. So is Secret, unless
// Script is set.
type Config struct {
	// Service makes the calls. It has the credentials, the HTTP client and the address of
	// the API; see [compute.NewService]. Its HTTP client must not repeat requests.
	Service *compute.Service
	// Project is the ID of the project.
	Project string
	// Secret makes the keys of the machines. Use the same one for sshboot.
	Secret sshboot.Secret

	// Subnetwork is the name of a subnetwork, which must exist in the region of each zone that you
	// use. For one of a shared VPC, give its path: projects/HOST/regions/REGION/subnetworks/NAME.
	// Empty means the default network.
	Subnetwork string
	// NoPublicAddress rents instances without an external address. They need Cloud NAT to reach
	// the internet.
	NoPublicAddress bool
	// Tags are the network tags of the instances, by which firewall rules select them.
	Tags []string
	// ServiceAccount is the e-mail address of the account as which the instances act. Each
	// process on them can use it. It gets the scope cloud-platform, so its roles alone limit it.
	// Empty means none.
	ServiceAccount string
	// DiskType is the type of the boot disk, such as "pd-balanced" or "hyperdisk-balanced". Empty
	// leaves the choice to Google, which gives E2, N1 and N2 the slow pd-standard.
	DiskType string

	// Instance edits an instance before it is created, for example to add a GPU or a disk. It
	// may be nil, and is called concurrently. The instance has the machine type, the boot disk
	// and one network interface, with the fields above applied.
	//
	// Afterwards the provider sets the name, applies Interruptible and Lifetime, and merges
	// the labels and the metadata entry "user-data" with the others. It labels each new disk
	// and has it deleted with the instance, unless the disk has a DiskName: Google attaches
	// an existing disk of that name, which may hold your data. An image without cloud-init
	// never reads "user-data", so put what it has to run into UserData or Script.
	Instance func(provisioning.CreateLeaseRequest, *compute.Instance)
	// UserData is a cloud-config or a script for all instances; see [sshboot.Secret.UserData].
	UserData string
	// Script returns a sh script that the machine runs once as root, such as
	// phonehome.Config.Script. It must return the same text for each create of an attempt.
	Script func(provisioning.CreateLeaseRequest) string
	// NoCloudInit says that your own images lack cloud-init, for example because they are built
	// on Google's Debian. UserData and Script then run once as the "startup-script". That needs
	// a nil Secret, and UserData must be a script. Google's public images of Debian and
	// Enterprise Linux are recognized without this field.
	NoCloudInit bool
	// Lifetime limits the bill if your service never comes back: Google deletes each
	// instance after it has run for this long. With sshboot or phonehome, its node is drained and
	// replaced before that. It is 30 s to 120 days, or zero for no limit. An instance with data is only
	// stopped, so its disks stay billed.
	Lifetime time.Duration
	// Address is the kind of address that the controller connects to.
	Address sshboot.AddressKind
	// Settle is the settle time. Default 1 min.
	Settle time.Duration
}

// Provider is a [sshboot.Provider], a [sshboot.Notifier], a [provisioning.GroupValidator] and a
// phonehome.Switcher. The name of an instance follows from the attempt. Google refuses a second
// instance with the same name in a zone. A lease is "zone/name". The methods are safe for concurrent use.
type Provider struct {
	config  Config
	cloud   sshboot.Cloud // destroys instances
	ends    sync.Map      // the end of each running instance by its lease; a zero time.Time if it has none
	changes sync.Map      // the change that is under way for an instance, by its lease
}

// ErrConfig: a [Config] is not valid.
var ErrConfig = errors.New("gceprovisioning: invalid configuration")

// projectID matches the ID or the number of a project. Old IDs begin with a domain.
var projectID = regexp.MustCompile(`^([-a-z0-9.]+:)?[a-z0-9][-a-z0-9]*$`)

// invalid refuses a field of the configuration.
func invalid(field, format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrConfig, &provisioning.SettingError{Field: field, Problem: fmt.Sprintf(format, args...)})
}

// New returns a provider. It makes no calls. The error is [ErrConfig].
func New(config Config) (*Provider, error) {
	switch {
	case config.Service == nil:
		return nil, fmt.Errorf("%w: Service is required", ErrConfig)
	case !projectID.MatchString(config.Project):
		return nil, invalid("Project", "must be the ID of a project, not %q", config.Project)
	case config.Secret == nil && config.Script == nil:
		return nil, fmt.Errorf("%w: Secret or Script is required", ErrConfig)
	case config.Lifetime != 0 && (config.Lifetime < minLifetime || config.Lifetime > maxLifetime):
		return nil, fmt.Errorf("%w: Lifetime must be zero, or 30 s to 120 days", ErrConfig)
	case config.Settle < 0:
		return nil, fmt.Errorf("%w: Settle must not be negative", ErrConfig)
	case !config.Address.Valid():
		return nil, fmt.Errorf("%w: %q is no kind of address", ErrConfig, config.Address)
	case config.NoPublicAddress && config.Address == sshboot.PublicAddress:
		return nil, fmt.Errorf("%w: with NoPublicAddress, Address cannot be %q", ErrConfig, config.Address)
	case config.Subnetwork != "" && !resourceName.MatchString(config.Subnetwork) && !subnetworkPath.MatchString(config.Subnetwork):
		return nil, invalid("Subnetwork", "must be a name, or a path that ends in regions/REGION/subnetworks/NAME, not %q", config.Subnetwork)
	case len(config.Tags) > maxTags || slices.ContainsFunc(config.Tags, func(tag string) bool { return !resourceName.MatchString(tag) }):
		return nil, invalid("Tags", "must be at most %d names of lower-case letters, digits and '-', not %q", maxTags, config.Tags)
	case config.ServiceAccount != "" && !serviceAccount.MatchString(config.ServiceAccount): // it may be a key, so do not show it
		return nil, invalid("ServiceAccount", "must be the e-mail address of a service account")
	case config.DiskType != "" && !resourceName.MatchString(config.DiskType):
		return nil, invalid("DiskType", "must be a name such as pd-balanced, not %q", config.DiskType)
	}
	if _, err := config.Secret.UserData(provisioning.ExternalKey{}, config.UserData); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if config.NoCloudInit && config.needsCloudInit() != "" {
		return nil, fmt.Errorf("%w: NoCloudInit is set, but %s needs cloud-init", ErrConfig, config.needsCloudInit())
	}
	config.Settle, config.Tags = cmp.Or(config.Settle, DefaultSettle), slices.Clone(config.Tags)
	p := &Provider{config: config}
	p.cloud = sshboot.Cloud{Settle: config.Settle, FindAttempt: p.findLease, Destroy: p.destroy}
	return p, nil
}

// SeedsWith implements [sshboot.Seeder].
func (p *Provider) SeedsWith(secret sshboot.Secret) bool { return bytes.Equal(secret, p.config.Secret) }

// LookupEndpoint returns an address of the instance when it runs.
func (p *Provider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	found, err := p.get(ctx, req.Lease)
	switch {
	case err != nil:
		return provisioning.LookupEndpointResult{}, err
	case found == nil:
		return sshboot.NotFound(p.config.Settle, req)
	case found.ended() != nil:
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(found.ended())
	case !found.runs():
		return provisioning.LookupEndpointResult{Reason: "the instance is " + found.Status}, nil
	}
	host := found.host(p.config.Address)
	if host == "" {
		return provisioning.LookupEndpointResult{Reason: fmt.Sprintf("the instance has no %s address", cmp.Or(p.config.Address, "IP"))}, nil
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: host, Port: 22}}, nil
}

// DestroyLease deletes the instance of the attempt, and waits until it is gone with its disks.
func (p *Provider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	defer p.ends.Delete(req.Lease)
	defer p.changes.Delete(req.Lease)
	return p.cloud.DestroyLease(ctx, req)
}

// findLease returns the lease of an attempt's instance, if there is one.
func (p *Provider) findLease(ctx context.Context, a sshboot.Attempt) ([]sshboot.Found, error) {
	if a.Spec.Shape.Zone == "" { // an orphan, which has no other instance than that of its lease
		return nil, nil
	}
	lease := leaseFor(a.Key, a.Spec)
	if found, err := p.find(ctx, lease, a.Key); found == nil {
		return nil, err
	}
	return []sshboot.Found{{Lease: lease}}, nil
}

// destroy deletes an instance, waits until it is gone, and reports whether there was one.
func (p *Provider) destroy(ctx context.Context, lease provisioning.ProviderLeaseID) (existed bool, err error) {
	zone, name, err := splitLease(lease)
	if err != nil {
		return false, err
	}
	started, err := p.config.Service.Instances.Delete(p.config.Project, zone, name).Context(ctx).Do()
	if err = callError(err); err == nil {
		err = p.wait(ctx, zone, started)
	}
	if isAbsent(err, name) { // the operation says so if an earlier delete was still running
		return false, nil
	}
	return err == nil, err
}

// LeaseEnds implements [sshboot.Notifier]. It reports when Google will end instances that
// have a limit on their run time, and reads each instance once for that. Google announces
// the preemption of a spot instance only to the guest.
func (p *Provider) LeaseEnds(ctx context.Context, attempts []sshboot.Attempt) (map[provisioning.ProviderLeaseID]time.Time, error) {
	ends := make(map[provisioning.ProviderLeaseID]time.Time)
	var err error
	for _, a := range attempts {
		// After an error, leave the other reads to the next call: they may be throttled.
		if _, known := p.ends.Load(a.Lease); !known && err == nil {
			err = p.readEnd(ctx, a.Lease)
		}
		if end, known := p.ends.Load(a.Lease); known && !end.(time.Time).IsZero() {
			ends[a.Lease] = end.(time.Time)
		}
	}
	return ends, err
}

// readEnd remembers the end of an instance if it runs. Google sets the end at the start.
func (p *Provider) readEnd(ctx context.Context, lease provisioning.ProviderLeaseID) error {
	found, err := p.get(ctx, lease)
	if found == nil || !found.runs() {
		return err
	}
	end, err := found.endsAt()
	p.ends.Store(lease, end) // also after an error, which another read would only repeat
	return err
}

// The forms of names that Google takes.
var (
	resourceName = regexp.MustCompile(`^[a-z]([-a-z0-9]{0,61}[a-z0-9])?$`)
	labelKey     = regexp.MustCompile(`^[\p{Ll}\p{Lo}][-_\p{Ll}\p{Lo}\p{N}]{0,62}$`)
	labelValue   = regexp.MustCompile(`^[-_\p{Ll}\p{Lo}\p{N}]{0,63}$`)

	subnetworkPath = regexp.MustCompile(`(?:^|/)regions/([-a-z0-9]+)/subnetworks/[-a-z0-9]+$`)
	serviceAccount = regexp.MustCompile(`^(default|[-.\w]+@[-.\w]+)$`)
)

const (
	maxLabels = 60 // an instance may have 64, and four are ours
	maxTags   = 64
	minDiskGB = 10
)

// ValidateGroup refuses groups that Compute Engine cannot provide.
func (p *Provider) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults sshboot.Faults
	shape := group.Shape
	valid := len(shape.ProviderLabels) <= maxLabels
	for key, value := range shape.ProviderLabels {
		valid = valid && labelKey.MatchString(key) && labelValue.MatchString(value)
	}
	faults.Check(!valid, "shape.providerLabels", "must be at most 60 labels of up to 63 lower-case letters, digits, '-' and '_', whose keys begin with a letter")
	faults.Check(!strings.Contains(shape.Image, "global/images/"), "shape.image", "must be the path of an image, such as projects/PROJECT/global/images/family/FAMILY")
	// Config.Instance may choose another image, or install cloud-init with a startup script.
	faults.Check(withoutCloudInit.MatchString(shape.Image) && p.config.needsCloudInit() != "" && p.config.Instance == nil, "shape.image",
		"has no cloud-init, which "+p.config.needsCloudInit()+" needs: use Ubuntu, or machines that phone home and have only shell scripts")
	faults.Check(!resourceName.MatchString(shape.InstanceType), "shape.instanceType", "must be the name of a machine type, such as e2-small")
	faults.Check(!resourceName.MatchString(shape.Zone), "shape.zone", "must be the name of a zone, such as us-central1-a")
	faults.Check(shape.Region != "" && shape.Zone != "" && shape.Region != regionOf(shape.Zone), "shape.region", "must be the region of the zone, or empty")
	if subnetwork := subnetworkPath.FindStringSubmatch(p.config.Subnetwork); subnetwork != nil && p.config.Instance == nil {
		faults.Check(shape.Zone != "" && regionOf(shape.Zone) != subnetwork[1], "shape.zone", "must be in the region of the subnetwork, "+subnetwork[1])
	}
	faults.Check(shape.DiskGB > 0 && shape.DiskGB < minDiskGB, "shape.diskGB", "must be at least 10")
	faults.Unsupported(shape, "is not supported by Compute Engine", "image", "instanceType", "region", "zone", "interruptible", "diskGB", "providerLabels")
	return faults
}

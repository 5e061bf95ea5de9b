// Package azureprovisioning rents virtual machines of Microsoft Azure.
package azureprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/arm"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/sharedlist"
)

// DefaultSettle is how long a create may take to show its VM. Azure publishes no figure.
const DefaultSettle = 2 * time.Minute

// Config configures a [Provider]. Credential, Subscription, ResourceGroup, Location and Subnet
// are required. So is Secret, or else Script and SSHKey.
type Config struct {
	// Credential signs the requests. Package azidentity of the SDK makes one.
	Credential azcore.TokenCredential
	// Subscription is the ID of the subscription that is billed.
	Subscription string
	// ResourceGroup is the name of the resource group for the VMs. It must exist.
	ResourceGroup string
	// Location is the region of the subnet, such as "swedencentral". All VMs are made there.
	Location string
	// Subnet is the resource ID of the subnet for the VMs.
	Subnet string
	// SecurityGroup is the resource ID of a network security group for the VMs. It may be
	// empty. A public address takes no connections unless this group, or that of the
	// subnet, allows them.
	SecurityGroup string
	// NoPublicAddress rents VMs without a public address.
	NoPublicAddress bool
	// Address is the kind of address that the controller connects to. It must not be IPv6.
	Address sshboot.AddressKind

	// TrustedLaunch gives the VMs secure boot and a virtual TPM. Some gallery images require it.
	// The image and the size must be of generation 2.
	TrustedLaunch bool
	// DiskType is the type of the OS disk, such as "Premium_LRS" or "StandardSSD_LRS". Empty
	// leaves the choice to Azure.
	DiskType string
	// Identities are the resource IDs of user-assigned managed identities for the VMs. Each
	// process on a VM can use them.
	Identities []string
	// BootDiagnostics keeps the console log of each VM, in storage that Azure manages. Without it,
	// nothing shows why a VM does not boot or does not report.
	BootDiagnostics bool
	// Plans has the purchase plans of marketplace images, and of images built from them. Azure
	// refuses such an image without its plan, and any other image with one. A key is the Image of a
	// shape, with or without its version, such as "publisher:offer:sku".
	Plans map[string]Plan

	// Secret makes the keys of the machines. Use the same one for sshboot.
	Secret sshboot.Secret
	// SSHKey is a public key, as a line of authorized_keys. It may log in to all machines as
	// their administrator. Azure makes no VM without a key, so it is required if Secret is nil.
	SSHKey string
	// UserData is a cloud-config or a script for all VMs; see [sshboot.Secret.UserData].
	UserData string
	// Script returns a sh script that the machine runs once as root, such as
	// phonehome.Config.Script. It must return the same text for each create of an attempt.
	Script func(provisioning.CreateLeaseRequest) string
	// VM edits a VM before it is created, for example to add a disk, and sees the fields above
	// applied. It may be nil. It must make the same changes for each create of an attempt.
	// Afterwards the provider adds its tags, and merges the CustomData that VM has set with the
	// other user data.
	VM func(provisioning.CreateLeaseRequest, *armcompute.VirtualMachine)

	// Settle is the settle time. Default 2 min.
	Settle time.Duration
	// ClientOptions configures the SDK, for example with a sovereign cloud or an HTTP client.
	// The provider turns off its retries and its registration of resource providers.
	ClientOptions arm.ClientOptions
}

// Plan is the purchase plan of a marketplace image, as "az vm image show" prints it. All fields
// are required.
type Plan struct{ Publisher, Product, Name string }

// Provider is a [sshboot.Provider] and a [provisioning.GroupValidator]. The name of a VM
// follows from the attempt, and is unique in its resource group.
type Provider struct {
	config  Config
	vms     *armcompute.VirtualMachinesClient
	arm     *arm.Client // reads resources by their IDs
	sizes   sizes
	pollGap time.Duration
	lists   sharedlist.Group[machinesByRun]
	cloud   sshboot.Cloud // destroys VMs

	statesRefused sync.Once // warns
}

// ErrConfig: a [Config] is not valid.
var ErrConfig = errors.New("azureprovisioning: invalid configuration")

func (c *Config) validate() error {
	switch {
	case c.Credential == nil:
		return errors.New("there is no Credential")
	case c.Subscription == "" || c.Location == "":
		return errors.New("both Subscription and Location are required")
	case c.ResourceGroup == "" || strings.Contains(c.ResourceGroup, "/"):
		return &provisioning.SettingError{Field: "ResourceGroup", Problem: "must be the name of a resource group"}
	case !isID(c.Subnet, "Microsoft.Network/virtualNetworks/subnets"):
		return fmt.Errorf("%q is not the resource ID of a subnet", c.Subnet)
	case c.SecurityGroup != "" && !isID(c.SecurityGroup, "Microsoft.Network/networkSecurityGroups"):
		return fmt.Errorf("%q is not the resource ID of a network security group", c.SecurityGroup)
	case c.Secret == nil && (c.Script == nil || c.SSHKey == ""):
		return errors.New("set Secret, or else Script and SSHKey")
	case c.SSHKey != "" && !strings.HasPrefix(c.SSHKey, "ssh-"): // it may be a private key, so do not show it
		return &provisioning.SettingError{Field: "SSHKey", Problem: "must be a public RSA or Ed25519 key"}
	case c.Settle < 0:
		return errors.New("the settle time must not be negative")
	case !c.Address.Valid(), c.Address == sshboot.IPv6Address, c.Address == sshboot.PublicAddress && c.NoPublicAddress:
		return fmt.Errorf("the VMs have no address of the kind %q", c.Address)
	case c.DiskType != "" && !slices.Contains(osDiskTypes, armcompute.StorageAccountTypes(c.DiskType)):
		return &provisioning.SettingError{Field: "DiskType", Problem: fmt.Sprintf("must be one of %v, not %q", osDiskTypes, c.DiskType)}
	}
	for _, id := range c.Identities {
		if !isID(id, "Microsoft.ManagedIdentity/userAssignedIdentities") {
			return fmt.Errorf("%q is not the resource ID of a user-assigned identity", id)
		}
	}
	for _, image := range slices.Sorted(maps.Keys(c.Plans)) {
		if plan := c.Plans[image]; plan.Publisher == "" || plan.Product == "" || plan.Name == "" {
			return fmt.Errorf("the plan of %q needs a Publisher, a Product and a Name", image)
		}
		if imageOf(image) == nil && imageOf(image+":latest") == nil {
			return fmt.Errorf("%q in Plans is neither publisher:offer:sku nor an image", image)
		}
	}
	_, err := c.customData(provisioning.ExternalKey{}, "", "")
	return err
}

// isID reports whether id is the ID of a resource of a type.
func isID(id, resourceType string) bool {
	parsed, err := arm.ParseResourceID(id)
	return err == nil && strings.EqualFold(parsed.ResourceType.String(), resourceType)
}

// New returns a provider. It makes no calls. The error is [ErrConfig].
func New(config Config) (*Provider, error) {
	config.SSHKey = strings.TrimSpace(config.SSHKey) // a file ends in a newline
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	config.Settle = cmp.Or(config.Settle, DefaultSettle)
	config.Identities, config.Plans = slices.Clone(config.Identities), maps.Clone(config.Plans)

	options, signer := config.ClientOptions, credential{config.Credential}
	options.Retry = policy.RetryOptions{MaxRetries: -1} // the driver has to know of each create
	options.DisableRPRegistration = true                // a registration repeats the create too
	options.Telemetry.ApplicationID = cmp.Or(options.Telemetry.ApplicationID, sshboot.UserAgent)
	p := &Provider{config: config, pollGap: pollGap, sizes: sizes{lock: make(chan struct{}, 1)}}
	var err error
	if p.vms, err = armcompute.NewVirtualMachinesClient(config.Subscription, signer, &options); err == nil {
		p.arm, err = arm.NewClient("azureprovisioning", "v0.0.0", signer, &options)
	}
	if err == nil {
		p.sizes.client, err = armcompute.NewResourceSKUsClient(config.Subscription, signer, &options)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	p.cloud = sshboot.Cloud{Settle: config.Settle, Find: p.find, Destroy: p.destroy}
	return p, nil
}

// SeedsWith implements [sshboot.Seeder].
func (p *Provider) SeedsWith(secret sshboot.Secret) bool { return bytes.Equal(secret, p.config.Secret) }

// CreateLease creates a VM for the attempt, or adopts it. It returns when Azure has
// provisioned the VM.
func (p *Provider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	none, answer, ref := provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt, p.refOf(req.Key)
	if !req.AdoptOnly {
		vm, err := p.describe(req)
		if err != nil {
			return none, provisioning.NotStarted(fmt.Errorf("%w: %w", ErrConfig, err))
		}
		// Without the condition, the same request would update a VM that exists.
		poller, err := p.vms.BeginCreateOrUpdate(ctx, ref.group, ref.name, *vm, &armcompute.VirtualMachinesClientBeginCreateOrUpdateOptions{IfNoneMatch: new("*")})
		if err == nil {
			return created(ref, req.Spec.Shape, await(ctx, poller, p.pollGap))
		}
		err = interpret(err)
		p.checkSize(ctx, refusalIn(err), vm)
		switch r := refusalIn(err); {
		case r == nil || !r.final():
			return none, err
		case r.status == http.StatusPreconditionFailed: // the VM exists
			answer = provisioning.Ambiguous(err)
		case req.CreatesSent == 0 && r.status != http.StatusConflict: // a conflict may be with the VM itself
			return none, provisioning.Rejected(err)
		default:
			answer = provisioning.Rejected(err)
		}
	}
	// A refusal says nothing about the creates before it.
	vm, err := p.get(ctx, ref)
	switch settling := sshboot.SettlingCreate(p.config.Settle, &req); {
	case err != nil:
		return none, provisioning.Ambiguous(err)
	case vm != nil:
		return created(ref, req.Spec.Shape, p.awaitProvisioned(ctx, ref, vm))
	case settling != nil && !req.AdoptOnly:
		return none, fmt.Errorf("%s; %w", answer.Error(), settling) // only the text: the refusal is not final
	case settling != nil:
		return none, settling
	}
	return none, answer
}

// created returns the answer to a create whose VM exists. err is the result of the wait for it.
func created(ref vmRef, shape provisioning.NodeShape, err error) (provisioning.CreateLeaseResult, error) {
	switch {
	case shape.Interruptible && evicted(err): // with the lease, so that the VM is deleted even if a read has only lagged
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLostWith(ref.lease(), fmt.Errorf("%w: %w", provisioning.ErrCapacity, err))
	case errors.Is(err, errFailed): // a VM stays even if Azure has found no host for it
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLostWith(ref.lease(), err)
	case err != nil:
		return provisioning.CreateLeaseResult{}, provisioning.Ambiguous(err)
	}
	return provisioning.CreateLeaseResult{Lease: ref.lease()}, nil
}

// LookupEndpoint returns an address of the VM when it runs.
func (p *Provider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	none := provisioning.LookupEndpointResult{}
	vm, err := p.get(ctx, parseLease(req.Lease))
	if err != nil {
		return none, err
	}
	if vm == nil {
		return sshboot.NotFound(p.config.Settle, req)
	}
	switch s := stateOf(vm); {
	case s.dead():
		return none, provisioning.LeaseLost(fmt.Errorf("azureprovisioning: the VM has ended: %v", s))
	case s.power != powerRunning:
		return provisioning.LookupEndpointResult{Reason: "the VM does not run: " + s.String()}, nil
	}
	host, err := p.host(ctx, vm)
	switch {
	case err != nil:
		return none, err
	case host == "":
		return provisioning.LookupEndpointResult{Reason: fmt.Sprintf("the VM has no %s address", cmp.Or(p.config.Address, "IP"))}, nil
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: host, Port: 22}}, nil
}

// DestroyLease deletes the VM of the attempt and waits until it is gone. Azure deletes its
// disks, its network interface and its public address with it.
func (p *Provider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	return p.cloud.DestroyLease(ctx, req)
}

// find returns the VM of an attempt, if there is one. The name has the whole token of the
// attempt, so the tags do not matter.
func (p *Provider) find(ctx context.Context, key provisioning.ExternalKey) ([]sshboot.Found, error) {
	ref := p.refOf(key)
	if vm, err := p.get(ctx, ref); vm == nil {
		return nil, err
	}
	return []sshboot.Found{{Lease: ref.lease()}}, nil
}

// destroy deletes a VM, waits until it is gone, and reports whether there was one.
func (p *Provider) destroy(ctx context.Context, lease provisioning.ProviderLeaseID) (existed bool, err error) {
	var answer *http.Response
	ref := parseLease(lease)
	poller, err := p.vms.BeginDelete(policy.WithCaptureResponse(ctx, &answer), ref.group, ref.name, nil)
	switch err = interpret(err); {
	case isAbsent(err), err == nil && answer.StatusCode == http.StatusNoContent:
		return false, nil
	case err != nil:
		return false, err
	}
	if err := await(ctx, poller, p.pollGap); err != nil {
		return false, provisioning.Ambiguous(err)
	}
	return true, nil
}

// ListMachines yields the VMs of a run. It takes two lists, because that of the resource
// group lacks the power states, and that with the power states lacks the tags. If the
// credential may not read the second, it logs a warning once, and yields no VM as dead.
func (p *Provider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		all, err := p.lists.Do(ctx, run, p.listWithStates)
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		for _, m := range all[run] {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (p *Provider) listWithStates(ctx context.Context, runs []provisioning.RunID) (machinesByRun, error) {
	all, err := p.listRuns(ctx, runs)
	if len(all) == 0 {
		return nil, err
	}
	states, err := p.listStates(ctx)
	if r := refusalIn(err); r != nil && r.status == http.StatusForbidden { // the first list still shows which VMs are gone
		p.statesRefused.Do(func() {
			provisioning.LoggerFromContext(ctx).Warn("azureprovisioning: the inventory cannot find stopped VMs", "err", err)
		})
	} else if err != nil {
		return nil, err
	}
	for _, machines := range all {
		for i, m := range machines {
			machines[i].Dead = states[parseLease(m.Lease)].dead()
		}
	}
	return all, nil
}

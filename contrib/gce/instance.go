// This file reads and lists instances. The facts about the API are from its discovery
// document, compute/v1/compute-api.json in the module google.golang.org/api.

package gceprovisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

const (
	// labelPrefix begins the labels from [provisioning.ExternalKey.Labels].
	labelPrefix = "swactor-"
	labelRun    = labelPrefix + "run"
	labelToken  = labelPrefix + "token"
	// entryKey is the metadata entry with [provisioning.ExternalKey.Label]. A label cannot hold
	// that, because it has at most 63 characters in lower case.
	entryKey = "swactor-key"
	// entryUserData is the metadata entry that cloud-init reads.
	entryUserData = "user-data"
	// entryStartup is the metadata entry that Google's guest environment runs at each boot.
	entryStartup = "startup-script"
)

func nameOf(key provisioning.ExternalKey) string { return key.Name(63) }

func leaseOf(zone, name string) provisioning.ProviderLeaseID {
	return provisioning.ProviderLeaseID(zone + "/" + name)
}

// leaseFor returns the lease that the instance of an attempt has. The name contains the token
// of the attempt, so the lease never names the instance of another.
func leaseFor(key provisioning.ExternalKey, spec provisioning.LogicalNodeSpec) provisioning.ProviderLeaseID {
	return leaseOf(spec.Shape.Zone, nameOf(key))
}

func splitLease(lease provisioning.ProviderLeaseID) (zone, name string, err error) {
	zone, name, _ = strings.Cut(string(lease), "/")
	if !resourceName.MatchString(zone) || !resourceName.MatchString(name) {
		return "", "", fmt.Errorf("gceprovisioning: the lease %q is not zone/name", lease)
	}
	return zone, name, nil
}

// lastSegment returns the name at the end of a resource's URL.
func lastSegment(link string) string { return link[strings.LastIndexByte(link, '/')+1:] }

// regionOf returns us-central1 for us-central1-a.
func regionOf(zone string) string { return zone[:max(0, strings.LastIndexByte(zone, '-'))] }

// instance is a machine as the API describes it.
type instance compute.Instance

func (i *instance) runs() bool { return i.Status == "RUNNING" }

// stopped reports whether the instance is off and would boot at a start.
func (i *instance) stopped() bool { return i.Status == "TERMINATED" || i.Status == "STOPPED" }

// ended returns an error if the instance is off. Its disks are still billed.
func (i *instance) ended() error {
	switch i.Status {
	case "TERMINATED", "STOPPED", "SUSPENDED":
		return errors.New(strings.TrimSuffix("gceprovisioning: the instance is "+i.Status+": "+i.StatusMessage, ": "))
	}
	return nil
}

// entry returns the value of a metadata entry, or "".
func (i *instance) entry(key string) string {
	if i.Metadata == nil {
		return ""
	}
	for _, item := range i.Metadata.Items {
		if item != nil && item.Key == key && item.Value != nil {
			return *item.Value
		}
	}
	return ""
}

// host returns an address of the first network interface, or "" if it has none of this kind.
func (i *instance) host(kind sshboot.AddressKind) string {
	if len(i.NetworkInterfaces) == 0 {
		return ""
	}
	nic := i.NetworkInterfaces[0]
	var public, publicV6 string
	if len(nic.AccessConfigs) > 0 {
		public = nic.AccessConfigs[0].NatIP
	}
	if len(nic.Ipv6AccessConfigs) > 0 {
		publicV6 = nic.Ipv6AccessConfigs[0].ExternalIpv6
	}
	return kind.Choose(public, nic.NetworkIP, cmp.Or(publicV6, nic.Ipv6Address))
}

// endsAt returns when Google will end the instance, or zero.
func (i *instance) endsAt() (time.Time, error) {
	if i.ResourceStatus == nil || i.ResourceStatus.Scheduling == nil || i.ResourceStatus.Scheduling.TerminationTimestamp == "" {
		return time.Time{}, nil
	}
	end, err := time.Parse(time.RFC3339, i.ResourceStatus.Scheduling.TerminationTimestamp)
	if err != nil {
		return time.Time{}, fmt.Errorf("gceprovisioning: the end of instance %s: %w", i.Name, err)
	}
	return end, nil
}

// get returns the instance of a lease, or nil if there is none.
func (p *Provider) get(ctx context.Context, lease provisioning.ProviderLeaseID) (*instance, error) {
	zone, name, err := splitLease(lease)
	if err != nil {
		return nil, err
	}
	found, err := p.config.Service.Instances.Get(p.config.Project, zone, name).Context(ctx).Do()
	switch err = callError(err); {
	case isAbsent(err, name):
		return nil, nil
	case err != nil:
		return nil, err
	case found == nil || found.Name != name:
		return nil, errors.New("gceprovisioning: the answer holds no instance")
	}
	return (*instance)(found), nil
}

// find is like get, but it is an error if the instance was not made for the key (B8).
func (p *Provider) find(ctx context.Context, lease provisioning.ProviderLeaseID, key provisioning.ExternalKey) (*instance, error) {
	found, err := p.get(ctx, lease)
	if found != nil && found.Labels[labelToken] != key.Token() && found.entry(entryKey) != key.Label() {
		return nil, fmt.Errorf("gceprovisioning: instance %s has the name of the attempt, but neither its labels nor its metadata", lease)
	}
	return found, err
}

var errNoList = errors.New("gceprovisioning: the answer holds no list")

// ListMachines yields the instances of a run in all zones. It yields an error if Google
// cannot reach a zone, because the instances there would look gone.
func (p *Provider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		token := provisioning.RunToken(run)
		call := p.config.Service.Instances.AggregatedList(p.config.Project).Filter("labels." + labelRun + " = " + token).Context(ctx)
		for {
			var page *compute.InstanceAggregatedList
			err := sshboot.RetryPage(ctx, func() (err error) {
				page, err = call.Do()
				return callError(err)
			})
			if err == nil {
				err = checkWhole(page)
			}
			if err != nil {
				yield(provisioning.Machine{}, err)
				return
			}
			for _, scope := range slices.Sorted(maps.Keys(page.Items)) {
				for _, listed := range page.Items[scope].Instances {
					// Do not rely on the filter alone: what no slot remembers is destroyed.
					if listed.Labels[labelRun] == token && !yield((*instance)(listed).machine(run, lastSegment(scope)), nil) {
						return
					}
				}
			}
			if page.NextPageToken == "" {
				return
			}
			call.PageToken(page.NextPageToken)
		}
	}
}

// checkWhole returns an error unless a page is known to lack nothing.
func checkWhole(page *compute.InstanceAggregatedList) error {
	if page == nil || page.Kind != "compute#instanceAggregatedList" {
		return errNoList
	}
	partial := func(warning string) bool { return warning == "UNREACHABLE" || warning == "PARTIAL_SUCCESS" }
	missing := slices.Clone(page.Unreachables)
	if page.Warning != nil && partial(page.Warning.Code) {
		missing = append(missing, page.Warning.Message)
	}
	for scope, list := range page.Items {
		if list.Warning != nil && partial(list.Warning.Code) {
			missing = append(missing, scope)
		}
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return fmt.Errorf("gceprovisioning: the list is incomplete: %s", strings.Join(slices.Compact(missing), ", "))
	}
	return nil
}

// machine returns the instance as an entry of a list.
func (i *instance) machine(run provisioning.RunID, zone string) provisioning.Machine {
	key, _ := run.ParseLabel(i.entry(entryKey))                   // zero if somebody has changed the metadata
	createdAt, _ := time.Parse(time.RFC3339, i.CreationTimestamp) // zero means unknown
	return provisioning.Machine{
		Lease: leaseOf(zone, i.Name), Key: key, CreatedAt: createdAt,
		Dead: i.ended() != nil, Silent: i.Status == "REPAIRING",
	}
}

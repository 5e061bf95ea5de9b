// This file reads VMs and their addresses.

package azureprovisioning

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/arm"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"
	"github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// vmRef names a VM in the subscription. Both parts are in lower case, because Azure ignores
// the case, and changes it from one answer to the next.
type vmRef struct{ group, name string }

func newRef(group, name string) vmRef { return vmRef{strings.ToLower(group), strings.ToLower(name)} }

func (p *Provider) refOf(key provisioning.ExternalKey) vmRef {
	return newRef(p.config.ResourceGroup, key.Name(63))
}

// lease includes the resource group, so a VM is still deleted after the configuration has
// changed to another group.
func (r vmRef) lease() provisioning.ProviderLeaseID {
	return provisioning.ProviderLeaseID(r.group + "/" + r.name)
}

func parseLease(lease provisioning.ProviderLeaseID) vmRef {
	group, name, _ := strings.Cut(string(lease), "/")
	return vmRef{group, name}
}

// value returns what p points to, or zero. Each field of the SDK's types may be nil.
func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// get returns a VM with its instance view, or nil if there is none.
func (p *Provider) get(ctx context.Context, ref vmRef) (*armcompute.VirtualMachine, error) {
	answer, err := p.vms.Get(ctx, ref.group, ref.name, &armcompute.VirtualMachinesClientGetOptions{Expand: new(armcompute.InstanceViewTypesInstanceView)})
	switch err = interpret(err); {
	case isAbsent(err):
		return nil, nil
	case err != nil:
		return nil, err
	case answer.Properties == nil:
		return nil, fmt.Errorf("azureprovisioning: the answer does not describe the VM %s", ref.name)
	}
	return &answer.VirtualMachine, nil
}

var errNoList = errors.New("azureprovisioning: the answer holds no list")

// eachVM calls visit for the VMs on all pages of a list.
func eachVM[Page any](ctx context.Context, pager *runtime.Pager[Page], vmsOf func(Page) []*armcompute.VirtualMachine, visit func(vmRef, *armcompute.VirtualMachine)) error {
	// A pager ends at its first error, so the SDK has to repeat a page that is throttled.
	ctx = policy.WithRetryOptions(ctx, policy.RetryOptions{MaxRetries: 6, ShouldRetry: func(answer *http.Response, err error) bool {
		return err == nil && answer.StatusCode == http.StatusTooManyRequests
	}})
	for pager.More() {
		page, err := pager.NextPage(ctx)
		if err != nil {
			return interpret(err)
		}
		if vmsOf(page) == nil {
			return errNoList
		}
		for _, vm := range vmsOf(page) {
			id, err := arm.ParseResourceID(value(value(vm).ID))
			if err != nil {
				return fmt.Errorf("azureprovisioning: a VM in the list: %w", err)
			}
			visit(newRef(id.ResourceGroupName, id.Name), vm)
		}
	}
	return nil
}

type machinesByRun map[provisioning.RunID][]provisioning.Machine

// listRuns returns the VMs of some runs in the resource group, without their states.
func (p *Provider) listRuns(ctx context.Context, runs []provisioning.RunID) (machinesByRun, error) {
	machines, byToken := make(machinesByRun), make(map[string]provisioning.RunID)
	for _, run := range runs {
		byToken[provisioning.RunToken(run)] = run
	}
	err := eachVM(ctx, p.vms.NewListPager(p.config.ResourceGroup, nil),
		func(page armcompute.VirtualMachinesClientListResponse) []*armcompute.VirtualMachine {
			return page.Value
		},
		func(ref vmRef, vm *armcompute.VirtualMachine) {
			token := tag(vm, tagRun)
			if run, ours := byToken[token]; ours {
				key, _ := run.ParseLabel(token + "-" + tag(vm, tagAttempt) + "-" + tag(vm, tagNode)) // zero if somebody has changed the tags
				machines[run] = append(machines[run], provisioning.Machine{Lease: ref.lease(), Key: key, CreatedAt: value(value(vm.Properties).TimeCreated)})
			}
		})
	if err != nil {
		return nil, err
	}
	return machines, nil
}

// tag returns the value of a tag, or "". Azure ignores the case of its name.
func tag(vm *armcompute.VirtualMachine, name string) string {
	for have, text := range vm.Tags {
		if strings.EqualFold(have, name) {
			return value(text)
		}
	}
	return ""
}

// listStates returns the states of all VMs in the subscription. Azure has no such list for
// a resource group.
func (p *Provider) listStates(ctx context.Context) (map[vmRef]state, error) {
	states := make(map[vmRef]state)
	return states, eachVM(ctx, p.vms.NewListAllPager(&armcompute.VirtualMachinesClientListAllOptions{StatusOnly: new("true")}),
		func(page armcompute.VirtualMachinesClientListAllResponse) []*armcompute.VirtualMachine {
			return page.Value
		},
		func(ref vmRef, vm *armcompute.VirtualMachine) { states[ref] = stateOf(vm) })
}

// networkVersion is the version of the network API.
const networkVersion = armcompute.NetworkAPIVersionTwoThousandTwentyTwo1101

// networkInterface has the three fields that we need of the network API. Package armnetwork
// would add 200,000 lines to the user's build for them.
type networkInterface struct {
	Properties struct {
		IPConfigurations []struct {
			Properties struct {
				Primary          bool
				PrivateIPAddress string
				PublicIPAddress  *struct{ Properties struct{ IPAddress string } }
			}
		}
	}
}

// host returns the address of a VM that the controller connects to, or "" if there is none yet.
func (p *Provider) host(ctx context.Context, vm *armcompute.VirtualMachine) (string, error) {
	var nicID, host string
	for i, nic := range value(vm.Properties.NetworkProfile).NetworkInterfaces {
		if i == 0 || value(value(value(nic).Properties).Primary) {
			nicID = value(value(nic).ID)
		}
	}
	if nicID == "" {
		return "", nil
	}
	// Without $expand, the interface has only the ID of its public address.
	var nic networkInterface
	if err := p.read(ctx, nicID, url.Values{"api-version": {string(networkVersion)}, "$expand": {"ipConfigurations/publicIPAddress"}}, &nic); err != nil {
		return "", err
	}
	for i, c := range nic.Properties.IPConfigurations {
		switch ip := c.Properties; {
		case i > 0 && !ip.Primary:
		case ip.PublicIPAddress != nil && p.config.Address != sshboot.PrivateAddress && p.config.Address != sshboot.PreferPrivateAddress:
			host = ip.PublicIPAddress.Properties.IPAddress // if it is not assigned yet, wait for it
		default:
			host = p.config.Address.Choose("", ip.PrivateIPAddress, "")
		}
	}
	return host, nil
}

// read gets the resource with an ID, and decodes it into result.
func (p *Provider) read(ctx context.Context, id string, query url.Values, result any) error {
	req, err := runtime.NewRequest(ctx, http.MethodGet, runtime.JoinPaths(p.arm.Endpoint(), id)+"?"+query.Encode())
	if err != nil {
		return err
	}
	answer, err := p.arm.Pipeline().Do(req)
	switch {
	case err != nil:
		return interpret(err)
	case answer.StatusCode != http.StatusOK:
		return interpret(runtime.NewResponseError(answer))
	}
	return runtime.UnmarshalAsJSON(answer, result)
}

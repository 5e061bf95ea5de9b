package vsphereprovisioning

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vmware/govmomi/fault"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/property"
	"github.com/vmware/govmomi/task"
	"github.com/vmware/govmomi/vim25"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
)

// session is a login to vCenter.
type session struct {
	soap.RoundTripper
	client       *vim25.Client
	folder, pool types.ManagedObjectReference
	ended        atomic.Bool
}

// login returns the current session, or a new one if that has ended.
func (p *Provider) login(ctx context.Context) (*session, error) {
	var current *session
	select {
	case current = <-p.current:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { p.current <- current }()
	if current != nil && !current.ended.Load() {
		return current, nil
	}
	client, err := p.config.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s := &session{RoundTripper: client.RoundTripper, client: client.Client}
	client.RoundTripper = s
	s.folder, err = s.at(ctx, p.config.Folder)
	if err == nil {
		s.pool, err = s.at(ctx, p.config.Pool)
	}
	if err != nil {
		return nil, errors.Join(err, client.Logout(ctx)) // the next call logs in again
	}
	current = s
	return s, nil
}

// RoundTrip makes a call to vCenter and notices when the session has ended.
func (s *session) RoundTrip(ctx context.Context, req, res soap.HasFault) error {
	err := s.RoundTripper.RoundTrip(ctx, req, res)
	if fault.Is(err, &types.NotAuthenticated{}) || deniesProperty(res) {
		s.ended.Store(true)
	}
	return err
}

// deniesProperty reports whether an answer says that the session has ended. The property
// collector says so for each property, and not as a fault of the call.
func deniesProperty(res soap.HasFault) bool {
	body, ok := res.(*methods.RetrievePropertiesExBody)
	if !ok || body.Res == nil || body.Res.Returnval == nil {
		return false
	}
	for _, content := range body.Res.Returnval.Objects {
		for _, missing := range content.MissingSet {
			if _, denied := missing.Fault.Fault.(*types.NotAuthenticated); denied {
				return true
			}
		}
	}
	return false
}

// read calls a function that changes nothing. If the session has ended, it logs in and
// calls it once more.
func (p *Provider) read(ctx context.Context, call func(*session) error) error {
	for first := true; ; first = false {
		s, err := p.login(ctx)
		if err != nil {
			return err
		}
		if err := call(s); !first || !s.ended.Load() {
			return err
		}
	}
}

// at returns the object at an inventory path.
func (s *session) at(ctx context.Context, path string) (types.ManagedObjectReference, error) {
	found, err := object.NewSearchIndex(s.client).FindByInventoryPath(ctx, path)
	if err == nil && found == nil {
		err = fmt.Errorf("vsphereprovisioning: vCenter shows nothing at %s", path)
	}
	if err != nil {
		return types.ManagedObjectReference{}, err
	}
	return found.Reference(), nil
}

// run starts a task and waits for its end. The error is Rejected if vCenter refuses the
// task or the task fails. It has no class if the outcome is unknown.
//
// The method Wait of a task is not used, because it makes calls after ctx has ended.
func (s *session) run(ctx context.Context, start func(context.Context) (*object.Task, error)) (result types.ManagedObjectReference, err error) {
	started, err := start(ctx)
	if err != nil {
		return result, refused(err)
	}
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		var now mo.Task
		if err := started.Properties(ctx, started.Reference(), []string{"info"}, &now); err != nil {
			return result, err
		}
		switch now.Info.State {
		case types.TaskInfoStateSuccess:
			result, _ = now.Info.Result.(types.ManagedObjectReference) // only a clone has one
			return result, nil
		case types.TaskInfoStateError:
			return result, refused(task.Error{LocalizedMethodFault: now.Info.Error})
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return result, ctx.Err()
		}
	}
}

// refused gives the error of a task its class and cause. The families of faults are those of the
// vSphere API, as package vim25/types of govmomi declares them. vCenter does not throttle.
func refused(err error) error {
	switch {
	case !hasFault[types.BaseMethodFault](err):
		return err
	case hasFault[types.BaseInsufficientResourcesFault](err), hasFault[types.BaseNoCompatibleHost](err), fault.Is(err, &types.NoDiskSpace{}):
		err = fmt.Errorf("%w: %w", provisioning.ErrCapacity, err)
	case hasFault[types.BaseNotEnoughLicenses](err), fault.Is(err, &types.LimitExceeded{}):
		err = fmt.Errorf("%w: %w", provisioning.ErrQuota, err)
	case hasFault[types.BaseInvalidVmConfig](err), hasFault[types.BaseVirtualHardwareCompatibilityIssue](err): // the template does not fit the hosts
		err = fmt.Errorf("%w: %w", provisioning.ErrInvalidSpec, err)
	}
	return provisioning.Rejected(err)
}

// hasFault reports whether err has a fault of a family.
func hasFault[Family any](err error) bool {
	_, found := fault.As(err, new(Family))
	return found
}

// machines selects the virtual machines in the folder.
func (s *session) machines() types.PropertyFilterSpec {
	return types.PropertyFilterSpec{
		ObjectSet: []types.ObjectSpec{{Obj: s.folder, Skip: types.NewBool(true),
			SelectSet: []types.BaseSelectionSpec{&types.TraversalSpec{Type: "Folder", Path: "childEntity"}}}},
		PropSet: []types.PropertySpec{{Type: "VirtualMachine", PathSet: properties}},
	}
}

// properties are those that the provider reads. Each configuration has a UUID, so Config is
// nil only if vCenter cannot read the configuration.
var properties = []string{"name", "config.uuid", "config.annotation", "config.createDate", "config.files.vmPathName",
	"runtime.powerState", "runtime.connectionState"}

// list returns all virtual machines in the folder, and those that somebody has moved out of it.
func (s *session) list(ctx context.Context) (found []mo.VirtualMachine, err error) {
	answer, err := property.DefaultCollector(s.client).RetrieveProperties(ctx, types.RetrieveProperties{SpecSet: []types.PropertyFilterSpec{s.machines()}})
	if err != nil {
		return nil, err
	}
	if err := mo.LoadObjectContent(answer.Returnval, &found); err != nil {
		return nil, err
	}
	moved, err := s.moved(ctx, found)
	return append(found, moved...), err
}

// originOption has the [session.originOf] of a machine.
const originOption = "swactor.origin"

// originOf marks a machine as a clone of this folder. Its name and its notes cannot, because a run in another folder may
// have the same, and so has a copy. A copy has this mark too, but the mark does not fit the ID of the copy.
func (s *session) originOf(vm types.ManagedObjectReference) string {
	return s.folder.Value + "/" + vm.Value
}

// moved returns the machines of the resource pool that were cloned into the folder, and are no longer in it.
func (s *session) moved(ctx context.Context, inFolder []mo.VirtualMachine) (found []mo.VirtualMachine, err error) {
	origins := types.PropertyFilterSpec{
		ObjectSet: []types.ObjectSpec{{Obj: s.pool, Skip: types.NewBool(true),
			SelectSet: []types.BaseSelectionSpec{&types.TraversalSpec{Type: "ResourcePool", Path: "vm"}}}},
		PropSet: []types.PropertySpec{{Type: "VirtualMachine", PathSet: []string{`config.extraConfig["` + originOption + `"]`}}},
	}
	answer, err := property.DefaultCollector(s.client).RetrieveProperties(ctx, types.RetrieveProperties{SpecSet: []types.PropertyFilterSpec{origins}})
	if err != nil {
		return nil, err
	}
	isInFolder := make(map[types.ManagedObjectReference]bool)
	for _, vm := range inFolder {
		isInFolder[vm.Self] = true
	}
	for _, content := range answer.Returnval {
		if isInFolder[content.Obj] || len(content.PropSet) == 0 {
			continue
		}
		if origin, _ := content.PropSet[0].Val.(types.OptionValue); origin.Value != s.originOf(content.Obj) {
			continue
		}
		vm, err := s.machine(ctx, content.Obj)
		if err != nil {
			return nil, err
		}
		if vm != nil {
			found = append(found, *vm)
		}
	}
	return found, nil
}

// find returns a session, and the machine of an attempt or nil. Unless the machine is the
// lease on record, its notes must have the label.
func (p *Provider) find(ctx context.Context, key provisioning.ExternalKey, lease provisioning.ProviderLeaseID) (s *session, vm *mo.VirtualMachine, err error) {
	name := key.Name(63)
	err = p.read(ctx, func(current *session) (err error) {
		s = current
		vm, err = s.named(ctx, name)
		if err == nil && vm == nil && string(lease) == name {
			vm, err = s.renamedOrMoved(ctx, name)
		}
		return err
	})
	if vm != nil && string(lease) != name && (vm.Config == nil || !strings.Contains(vm.Config.Annotation, key.Label())) {
		return nil, nil, fmt.Errorf("vsphereprovisioning: the notes of the machine %s lack %q", name, key.Label())
	}
	return s, vm, err
}

// named returns a machine in the folder, or nil if there is none.
func (s *session) named(ctx context.Context, name string) (*mo.VirtualMachine, error) {
	found, err := object.NewSearchIndex(s.client).FindChild(ctx, s.folder, name)
	if err != nil || found == nil {
		return nil, err
	}
	return s.machine(ctx, found.Reference())
}

// renamedOrMoved returns the machine of the list that was cloned with a name, or nil.
func (s *session) renamedOrMoved(ctx context.Context, name string) (*mo.VirtualMachine, error) {
	all, err := s.list(ctx)
	if err != nil {
		return nil, err
	}
	for _, vm := range all {
		if vm.Name == name || clonedAs(&vm, name) {
			return s.machine(ctx, vm.Self)
		}
	}
	return nil, nil
}

// machine returns a machine with its addresses, or nil if it is gone.
func (s *session) machine(ctx context.Context, ref types.ManagedObjectReference) (*mo.VirtualMachine, error) {
	vm := new(mo.VirtualMachine)
	err := property.DefaultCollector(s.client).RetrieveOne(ctx, ref, append([]string{"guest.ipAddress", "guest.net"}, properties...), vm)
	switch {
	case fault.Is(err, &types.ManagedObjectNotFound{}): // it was destroyed between the calls
		return nil, nil
	case err != nil:
		return nil, err
	}
	return vm, nil
}

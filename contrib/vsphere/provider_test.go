package vsphereprovisioning

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/property"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/view"
	"github.com/vmware/govmomi/vim25"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

const (
	folder   = "/DC0/vm/fleet"
	template = "/DC0/vm/DC0_C0_RP0_VM0"
)

// vcenter is the simulator of govmomi. It ignores the annotation of a clone and gives it no
// address, so vcenter sets both.
type vcenter struct {
	types.ManagedObjectReference
	url     *url.URL
	objects *simulator.Registry
	client  *vim25.Client       // not through a proxy
	all     *view.ContainerView // the virtual machines

	mu          sync.Mutex
	annotations map[string]string // by the name of a machine
	faults      map[string]types.BaseMethodFault
	calls       map[string]int // by method
	lasting     bool           // a fault is not used up
}

func newVCenter(t *testing.T) *vcenter {
	model := simulator.VPX()
	model.Machine = 1
	require.NoError(t, model.Create())
	t.Cleanup(model.Remove)
	v := &vcenter{ManagedObjectReference: types.ManagedObjectReference{Type: "Annotations", Value: "annotations"},
		annotations: make(map[string]string), calls: make(map[string]int), faults: make(map[string]types.BaseMethodFault)}
	model.Map().Handler = v.handle
	model.Map().AddHandler(v)
	model.Map().Put(&searchIndex{model.Map().Get(*model.ServiceContent.SearchIndex).(*simulator.SearchIndex)})
	server := model.Service.NewServer()
	t.Cleanup(server.Close)
	v.url, v.objects = server.URL, model.Map()

	client, err := govmomi.NewClient(t.Context(), v.url, true)
	require.NoError(t, err)
	v.client = client.Client
	parent, err := object.NewSearchIndex(v.client).FindByInventoryPath(t.Context(), "/DC0/vm")
	require.NoError(t, err)
	_, err = parent.(*object.Folder).CreateFolder(t.Context(), "fleet")
	require.NoError(t, err)
	v.all, err = view.NewManager(v.client).CreateContainerView(t.Context(), v.client.ServiceContent.RootFolder, []string{"VirtualMachine"}, true)
	require.NoError(t, err)
	return v
}

// handle returns the fault of a call, or nil.
func (v *vcenter) handle(_ *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if clone, ok := method.Body.(*types.CloneVM_Task); ok {
		v.annotations[clone.Name] = clone.Spec.Config.Annotation
	}
	v.calls[method.Name]++
	fault := v.faults[method.Name]
	if !v.lasting {
		delete(v.faults, method.Name)
	}
	return nil, fault
}

func (v *vcenter) UpdateObject(_ *simulator.Context, changed mo.Reference, _ []types.PropertyChange) {
	v.mu.Lock()
	defer v.mu.Unlock()
	vm, ok := changed.(*mo.VirtualMachine)
	if ok && v.annotations[vm.Name] != "" {
		vm.Config.Annotation, vm.Guest.IpAddress = v.annotations[vm.Name], "192.0.2.1"
	}
}

func (*vcenter) PutObject(*simulator.Context, mo.Reference)                    {}
func (*vcenter) RemoveObject(*simulator.Context, types.ManagedObjectReference) {}

// searchIndex waits until a clone has its name. That of the simulator does not, and then
// fails all later calls.
type searchIndex struct{ *simulator.SearchIndex }

func (i searchIndex) FindChild(ctx *simulator.Context, req *types.FindChild) (found soap.HasFault) {
	ctx.WithLock(req.Entity, func() { found = i.SearchIndex.FindChild(ctx, req) })
	return found
}

func (v *vcenter) callsOf(method string) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.calls[method]
}

// fail makes the next call of a method fail.
func (v *vcenter) fail(method string, fault types.BaseMethodFault) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.faults[method] = fault
}

// failEach makes all calls of a method fail, until stop is called.
func (v *vcenter) failEach(method string, fault types.BaseMethodFault) (stop func()) {
	set := func(faults map[string]types.BaseMethodFault) {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.faults, v.lasting = faults, len(faults) > 0
	}
	set(map[string]types.BaseMethodFault{method: fault})
	return func() { set(map[string]types.BaseMethodFault{}) }
}

// open returns a provider that connects to a URL.
func (v *vcenter) open(t *testing.T, address *url.URL, settle time.Duration) *Provider {
	p, err := New(Config{
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, address, true) },
		Secret:  make(sshboot.Secret, 32), Folder: folder, Pool: "/DC0/host/DC0_C0/Resources", Settle: settle,
	})
	require.NoError(t, err)
	return p
}

// behind returns a proxy in front of the simulator, and its URL.
func (v *vcenter) behind(t *testing.T) (*faulty.Proxy, *url.URL) {
	proxy, front := providertest.Proxy(t, "http://"+v.url.Host)
	address := *v.url
	address.Host = strings.TrimPrefix(front, "http://")
	return proxy, &address
}

// machines returns all clones, wherever they are.
func (v *vcenter) machines(t *testing.T) (found []mo.VirtualMachine) {
	require.NoError(t, v.all.Retrieve(t.Context(), []string{"VirtualMachine"}, []string{"name", "config.annotation", "runtime.powerState"}, &found))
	return slices.DeleteFunc(found, func(vm mo.VirtualMachine) bool { return vm.Config == nil || vm.Config.Annotation == "" })
}

// finish starts a task and waits for its end.
func finish(t *testing.T, start func(context.Context) (*object.Task, error)) {
	task, err := start(t.Context())
	require.NoError(t, err)
	require.NoError(t, task.Wait(t.Context()))
}

// call matches the requests that call a method for a machine.
func call(method string) func(*http.Request) bool {
	return func(r *http.Request) bool {
		body, err := io.ReadAll(r.Body)
		return err == nil && bytes.Contains(body, []byte("<"+method+" "))
	}
}

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: template}}

// The provider keeps the contract. Clones go on after a call was cut off. Package sshboot
// tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = time.Second
	simulator.TaskDelay.MethodDelay = map[string]int{"CloneVm": 100, "LockHandoff": 0}
	t.Cleanup(func() { simulator.TaskDelay.MethodDelay = nil })
	v := newVCenter(t)
	providertest.Check(t, group, fakebackend.Name, settle, func(t *testing.T) providertest.Subject {
		proxy, address := v.behind(t)
		of := func(key provisioning.ExternalKey) []mo.VirtualMachine {
			return slices.DeleteFunc(v.machines(t), func(vm mo.VirtualMachine) bool { return vm.Name != key.Name(63) })
		}
		return providertest.Subject{
			Provider: v.open(t, address, settle), Proxy: proxy, Creates: call("CloneVM_Task"), Destroys: call("Destroy_Task"),
			Live: func(key provisioning.ExternalKey) (int, error) { return len(of(key)), nil },
			Kill: func(key provisioning.ExternalKey) error {
				finish(t, object.NewVirtualMachine(v.client, of(key)[0].Self).PowerOff)
				return nil
			},
			Unlist: func(key provisioning.ExternalKey) error {
				v.mu.Lock()
				delete(v.annotations, key.Name(63))
				v.mu.Unlock()
				finish(t, func(ctx context.Context) (*object.Task, error) {
					return object.NewVirtualMachine(v.client, of(key)[0].Self).Reconfigure(ctx, types.VirtualMachineConfigSpec{Annotation: "replaced"})
				})
				return nil
			},
		}
	})
}

// cloud-init finds the keys in the machine.
func TestSeed(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	var vm mo.VirtualMachine
	made := v.machines(t)[0].Self
	require.NoError(t, property.DefaultCollector(v.client).RetrieveOne(t.Context(), made, []string{"config.extraConfig"}, &vm))
	set := object.OptionValueList(vm.Config.ExtraConfig).Map()
	require.Equal(t, "base64", set["guestinfo.userdata.encoding"])
	seed, err := base64.StdEncoding.DecodeString(set["guestinfo.userdata"].(string))
	require.NoError(t, err)
	require.Equal(t, p.config.Secret.CloudConfig(req.Key), string(seed))

	found, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key})
	require.NoError(t, err)
	require.Equal(t, &provisioning.SSHEndpoint{Host: "192.0.2.1", Port: 22}, found.Endpoint)
}

// A fleet replaces machines that were powered off or destroyed by hand. In the end, nothing
// is left.
func TestFleet(t *testing.T) {
	v := newVCenter(t)
	billed := func() (all []types.ManagedObjectReference) {
		for _, vm := range v.machines(t) {
			all = append(all, vm.Self)
		}
		return all
	}
	powerOff := func(vm types.ManagedObjectReference) { finish(t, object.NewVirtualMachine(v.client, vm).PowerOff) }
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: v.open(t, v.url, time.Millisecond)}, Clock: providertest.Clock(60),
		InventoryInterval: time.Minute, SettleTime: time.Minute}
	providertest.Fleet(t, config, group, billed, powerOff, func(vm types.ManagedObjectReference) {
		powerOff(vm)
		finish(t, object.NewVirtualMachine(v.client, vm).Destroy)
	})
}

func TestErrors(t *testing.T) {
	v := newVCenter(t)
	for _, c := range []struct {
		method string
		fault  types.BaseMethodFault
		want   error
		class  provisioning.FailureClass
		left   int
	}{
		{"CloneVM_Task", new(types.InsufficientStorageSpace), provisioning.ErrCapacity, provisioning.ClassRejected, 0},
		{"CloneVM_Task", new(types.NoDiskSpace), provisioning.ErrCapacity, provisioning.ClassRejected, 0},
		{"CloneVM_Task", new(types.VmLimitLicense), provisioning.ErrQuota, provisioning.ClassRejected, 0},
		{"CloneVM_Task", new(types.NoPermission), provisioning.ErrRejected, provisioning.ClassRejected, 0},
		{"CloneVM_Task", new(types.DuplicateName), nil, provisioning.ClassAmbiguous, 0},
		{"PowerOnVM_Task", new(types.InsufficientMemoryResourcesFault), provisioning.ErrCapacity, provisioning.ClassLeaseLost, 1},
		{"PowerOnVM_Task", new(types.TaskInProgress), nil, provisioning.ClassAmbiguous, 1},
	} {
		p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
		v.fail(c.method, c.fault)
		_, err := p.CreateLease(t.Context(), req)
		providertest.Failed(t, err, c.class, c.want)
		require.Len(t, v.machines(t), c.left)
		_, err = p.CreateLease(t.Context(), req)
		require.NoError(t, err, "the next create adopts the machine or makes it")
		require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
		require.Empty(t, v.machines(t))
	}
}

// If vCenter has ended the session, a call logs in again. A fleet at rest only lists, and
// the end then shows in each property: https://github.com/evoila/meho/issues/3776
func TestSessionEnds(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	logOut := func() {
		s, err := p.login(t.Context())
		require.NoError(t, err)
		_, err = methods.Logout(t.Context(), s.client, &types.Logout{This: *s.client.ServiceContent.SessionManager})
		require.NoError(t, err)
	}
	logOut()
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	logOut()
	require.Len(t, listed(t, p), 1)
}

func listed(t *testing.T, p *Provider) (all []provisioning.Machine) {
	for m, err := range p.ListMachines(t.Context(), "r") {
		require.NoError(t, err)
		all = append(all, m)
	}
	return all
}

// annotate replaces the notes of the only machine.
func (v *vcenter) annotate(t *testing.T, notes string) {
	v.mu.Lock()
	clear(v.annotations)
	v.mu.Unlock()
	finish(t, func(ctx context.Context) (*object.Task, error) {
		return object.NewVirtualMachine(v.client, v.machines(t)[0].Self).Reconfigure(ctx, types.VirtualMachineConfigSpec{Annotation: notes})
	})
}

// Backup programs write into the notes: https://github.com/OpenNebula/one/issues/2079
func TestEditedNotes(t *testing.T) {
	v := newVCenter(t)
	p, key := v.open(t, v.url, time.Minute), providertest.Request(group.Shape).Key
	for notes, shown := range map[string]int{key.Label() + "\nLast backup: yesterday": 1, "Backup: ok " + key.Label(): 1, "replaced": 0} {
		providertest.DestroysRecorded(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
			v.annotate(t, notes)
			require.Len(t, listed(t, p), shown)
			_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key, Lease: lease})
			require.NoError(t, err)
		}, func() int { return len(v.machines(t)) })
	}
}

// A machine whose host does not answer may still work.
func TestSilentHost(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, 1), providertest.Request(group.Shape)
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	vm := v.objects.Get(v.machines(t)[0].Self).(*simulator.VirtualMachine)
	vm.Runtime.ConnectionState, vm.Runtime.PowerState = types.VirtualMachineConnectionStateDisconnected, types.VirtualMachinePowerStatePoweredOff
	require.False(t, listed(t, p)[0].Dead)
	require.True(t, listed(t, p)[0].Silent)
	_, err = p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: made.Lease})
	require.ErrorContains(t, err, "disconnected")
	require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
}

func TestMistakes(t *testing.T) {
	v := newVCenter(t)
	for _, path := range []string{"/DC0/vm/debain", folder} {
		providertest.Mistake(t, v.open(t, v.url, 0), provisioning.NodeGroupSpec{GroupID: "vm", Shape: provisioning.NodeShape{Image: path}},
			"no template at "+path, provisioning.InvalidSpec)
	}
	wrong := *v.url
	wrong.User = url.UserPassword("user", "")
	providertest.Mistake(t, v.open(t, &wrong, 0), group, "Login failure", provisioning.NoCause)
}

// A wrong path is no reason to think that machines are gone.
func TestWrongFolder(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	p.config.Folder = "/DC0/vm/fleeet"
	_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key})
	require.ErrorContains(t, err, "/DC0/vm/fleeet")
	require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
	require.Error(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
}

// A refusal proves nothing while an earlier create may take effect.
func TestRefusalInDoubt(t *testing.T) {
	v := newVCenter(t)
	req := providertest.Request(group.Shape)
	req.CreatesSent, req.LastCreateAt, req.Now = 1, time.Unix(0, 0), time.Unix(1, 0)
	v.fail("CloneVM_Task", new(types.NoDiskSpace))
	_, err := v.open(t, v.url, time.Minute).CreateLease(t.Context(), req)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, provisioning.ErrCapacity)
}

// A machine with the right name and other notes is left alone, unless it is on record.
func TestForeignMachine(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	v.annotate(t, "mine")
	_, err = p.CreateLease(t.Context(), req)
	require.ErrorContains(t, err, "notes")
	require.ErrorContains(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}), "notes")
	require.Len(t, v.machines(t), 1)
	for range p.ListMachines(t.Context(), req.Key.Run) {
		t.Fatal("the list has a machine of others")
	}
}

// A machine that is off is dead, unless a create may be about to power it on.
func TestDead(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	finish(t, object.NewVirtualMachine(v.client, v.machines(t)[0].Self).PowerOff)
	for _, dead := range []bool{false, true} {
		listed := 0
		for m, err := range p.ListMachines(t.Context(), req.Key.Run) {
			require.NoError(t, err)
			require.Equal(t, req.Key, m.Key)
			require.Equal(t, dead, m.Dead)
			listed++
		}
		require.Equal(t, 1, listed)
		p.config.Settle = 1
	}
	_, err = p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key})
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
}

// A list that is cut off ends with an error.
func TestListIsWholeOrAnError(t *testing.T) {
	v := newVCenter(t)
	proxy, address := v.behind(t)
	p, req := v.open(t, address, time.Minute), providertest.Request(group.Shape)
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	cut := proxy.Next(call("RetrievePropertiesEx"), faulty.Cut)
	var errs []error
	for _, err := range p.ListMachines(t.Context(), req.Key.Run) {
		errs = append(errs, err)
	}
	<-cut
	require.Len(t, errs, 1)
	require.Error(t, errs[0])
}

func TestConfigIsChecked(t *testing.T) {
	address, err := url.Parse("http://user:password@127.0.0.1:1/sdk")
	require.NoError(t, err)
	good := new(vcenter).open(t, address, 0).config
	for _, spoil := range []func(*Config){
		func(c *Config) { c.Connect = nil }, func(c *Config) { c.Secret = nil }, func(c *Config) { c.Folder = "" },
		func(c *Config) { c.Pool = "" }, func(c *Config) { c.Settle = -1 },
		func(c *Config) { c.Address = "v6" }, func(c *Config) { c.UserData = "packages: [git]" },
	} {
		config := good
		spoil(&config)
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
	p, err := New(good)
	require.NoError(t, err)
	_, err = p.CreateLease(t.Context(), providertest.Request(group.Shape))
	require.ErrorIs(t, err, provisioning.ErrNotStarted)
	require.NotContains(t, err.Error(), "password")
}

func TestValidateGroup(t *testing.T) {
	providertest.Refuses(t, new(vcenter).open(t, nil, 0), group, map[string]any{"shape.image": "debian"},
		"instanceType", "region", "zone", "interruptible", "maxPricePerHour", "diskGB", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability",
		"requireVerified", "providerLabels")
}

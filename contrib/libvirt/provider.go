// Package libvirtprovisioning rents virtual machines of a host with libvirt, such as one
// that runs QEMU. A machine is a transient domain, which leaves nothing behind. One with data
// is a persistent domain with disks of its own; see [provisioning.CreateLeaseRequest.Stateful].
package libvirtprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"text/template"
	"time"

	"github.com/digitalocean/go-libvirt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/sharedlist"
)

// DefaultSettle is how long libvirt may still work on a create that was cut off. Its
// calls cannot be canceled.
const DefaultSettle = 30 * time.Second

// Config configures a [Provider]. Connect is required, and so is Secret or Script.
type Config struct {
	// Connect connects to libvirt, for example with libvirt.ConnectToURI. It is
	// called again when the connection has been lost.
	Connect func() (*libvirt.Libvirt, error)
	// Secret makes the keys of the machines. Use the same one for sshboot.
	Secret sshboot.Secret
	// Pool names a storage pool of the type dir, best the one with the images. Set it
	// for images with cloud-init: the seed is then a disk, which passes through the pool.
	// Without it, the seed is a credential of systemd. The disks of machines with data are
	// in this pool, or else in that of their image.
	Pool string
	// UserData is merged with the seed; see [sshboot.Secret.UserData]. It needs Pool.
	UserData string
	// Script returns a sh script that the machine runs once as root. It must return the
	// same text for each create of an attempt. It needs Pool.
	Script func(provisioning.CreateLeaseRequest) string
	// Template describes a machine. The default is [DefaultTemplate] with a panic device,
	// which ends a machine whose kernel has panicked.
	Template string
	// Address chooses among the addresses of a machine. By default it is the first IPv4
	// address.
	Address sshboot.AddressKind
	// Logger gets a warning for each field of a group that is ignored. Nil means
	// [slog.Default].
	Logger *slog.Logger
	// Settle is the settle time. Default 30 s.
	Settle time.Duration
}

// Provider is a [sshboot.Provider] and a [provisioning.GroupValidator]. libvirt refuses a
// second domain with the same UUID, which follows from the attempt, and its list does
// not lag.
type Provider struct {
	config   Config
	template *template.Template
	lists    sharedlist.Group[[]labeledDomain]
	warnings sshboot.Warnings

	mu   sync.Mutex
	conn *libvirt.Libvirt // nil before the first call
}

// ErrConfig: a [Config] is not valid.
var ErrConfig = errors.New("libvirtprovisioning: invalid configuration")

var errGone = errors.New("libvirtprovisioning: the domain is not there or does not run")

// New returns a provider. It connects to libvirt at the first call.
func New(config Config) (*Provider, error) {
	if config.Connect == nil || config.Secret == nil && config.Script == nil || config.Settle < 0 {
		return nil, fmt.Errorf("%w: Connect and Secret or Script are required, and Settle must not be negative", ErrConfig)
	}
	if config.Pool == "" && (config.UserData != "" || config.Script != nil) {
		return nil, fmt.Errorf("%w: UserData and Script need a Pool", ErrConfig)
	}
	if !config.Address.Valid() {
		return nil, fmt.Errorf("%w: %q is no kind of address", ErrConfig, config.Address)
	}
	if _, err := config.Secret.UserData(provisioning.ExternalKey{}, config.UserData); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if config.Settle == 0 {
		config.Settle = DefaultSettle
	}
	if config.Template == "" {
		config.Template = addDevice(DefaultTemplate, panicDevice)
	}
	t, err := template.New("domain").Funcs(template.FuncMap{"xml": escape}).Parse(config.Template)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	p := &Provider{config: config, template: t, warnings: sshboot.Warnings{Logger: config.Logger}}
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	text, err := p.describe(key, provisioning.LogicalNodeSpec{})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	for _, part := range []string{key.Name(63), key.UUID(), metadata(key)} {
		if !strings.Contains(text, part) {
			return nil, fmt.Errorf("%w: the template must contain Name, UUID and Metadata", ErrConfig)
		}
	}
	return p, nil
}

// SeedsWith implements [sshboot.Seeder].
func (p *Provider) SeedsWith(secret sshboot.Secret) bool { return bytes.Equal(secret, p.config.Secret) }

// Close closes the connection to libvirt. The machines keep running.
func (p *Provider) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil || !p.conn.IsConnected() {
		return nil
	}
	if err := p.conn.Disconnect(); !errors.Is(err, libvirt.ErrInterrupted) { // libvirt may close the connection before it answers
		return err
	}
	return nil
}

// connection returns a connection to libvirt.
func (p *Provider) connection() (*libvirt.Libvirt, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil && p.conn.IsConnected() {
		return p.conn, nil
	}
	conn, err := p.config.Connect()
	if err != nil {
		return nil, provisioning.NotStarted(err)
	}
	p.conn = conn
	return conn, nil
}

// call makes a call to libvirt. The call goes on if ctx is done first.
func call[T any](ctx context.Context, p *Provider, do func(*libvirt.Libvirt) (T, error)) (value T, err error) {
	type answer struct {
		value T
		err   error
	}
	if err := ctx.Err(); err != nil {
		return value, provisioning.NotStarted(err)
	}
	answered := make(chan answer, 1)
	go func() {
		var a answer
		conn, err := p.connection()
		if a.err = err; err == nil {
			a.value, a.err = do(conn)
		}
		answered <- a
	}()
	select {
	case a := <-answered:
		return a.value, a.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}

// do is call for a function without a result.
func (p *Provider) do(ctx context.Context, action func(*libvirt.Libvirt) error) error {
	_, err := call(ctx, p, func(conn *libvirt.Libvirt) (struct{}, error) { return struct{}{}, action(conn) })
	return err
}

// isCode reports whether err is an answer of libvirt with one of these codes.
func isCode(err error, codes ...libvirt.ErrorNumber) bool {
	answer, ok := errors.AsType[libvirt.Error](err)
	return ok && slices.Contains(codes, libvirt.ErrorNumber(answer.Code))
}

// domainOf returns the domain of an attempt. libvirt finds it by its UUID.
func domainOf(key provisioning.ExternalKey) libvirt.Domain {
	d := libvirt.Domain{Name: key.Name(63), ID: -1}
	if _, err := hex.Decode(d.UUID[:], []byte(strings.ReplaceAll(key.UUID(), "-", ""))); err != nil {
		panic(err) // it is a UUID
	}
	return d
}

// ended has the states of a domain that does no more work. An unknown state is none of them.
var ended = []libvirt.DomainState{libvirt.DomainShutdown, libvirt.DomainShutoff, libvirt.DomainCrashed, libvirt.DomainPmsuspended}

// runs reports whether the domain of an attempt runs. The error is ErrNoDomain if there
// is none.
func (p *Provider) runs(ctx context.Context, key provisioning.ExternalKey) (bool, error) {
	state, err := call(ctx, p, func(conn *libvirt.Libvirt) (int32, error) {
		state, _, err := conn.DomainGetState(domainOf(key), 0)
		return state, err
	})
	return err == nil && !slices.Contains(ended, libvirt.DomainState(state)), err
}

// CreateLease starts the domain of the attempt, or adopts it.
func (p *Provider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	none, lease := provisioning.CreateLeaseResult{}, provisioning.ProviderLeaseID(req.Key.Name(63))
	if err := p.removeSeed(ctx, req.Key); err != nil { // of a create that was cut off
		return none, provisioning.NotStarted(err)
	}
	runs, err := p.runs(ctx, req.Key)
	switch {
	case runs:
		return provisioning.CreateLeaseResult{Lease: lease}, nil
	case err == nil:
		return none, provisioning.LeaseLostWith(lease, errGone)
	case !isCode(err, libvirt.ErrNoDomain):
		return none, err
	}
	settling := sshboot.SettlingCreate(p.config.Settle, &req)
	if req.AdoptOnly {
		if settling != nil {
			return none, settling
		}
		return none, provisioning.ErrNothingToAdopt
	}
	err = p.start(ctx, req)
	if left := p.removeSeed(ctx, req.Key); left != nil { // the next call removes it
		return none, provisioning.Ambiguous(fmt.Errorf("libvirtprovisioning: the seed is still in the pool: %v", errors.Join(left, err)))
	}
	if err == nil {
		return provisioning.CreateLeaseResult{Lease: lease}, nil
	}
	if unfinished, is := errors.AsType[*unfinishedError](err); is {
		if _, refused := errors.AsType[libvirt.Error](unfinished.cause); refused {
			return none, provisioning.LeaseLostWith(lease, withCause(unfinished.cause, req.Spec.Shape))
		}
		return none, provisioning.Ambiguous(err)
	}
	if _, refused := errors.AsType[libvirt.Error](err); !refused || settling != nil || isCode(err, libvirt.ErrDomExist, libvirt.ErrStorageVolExist) {
		return none, err // an earlier create may have won
	}
	// "Operation invalid" is the code for a domain that runs already, but also for a network that is
	// not active and for a device that another domain has.
	if isCode(err, libvirt.ErrOperationInvalid) {
		if _, absent := p.runs(ctx, req.Key); !isCode(absent, libvirt.ErrNoDomain) {
			return none, err
		}
	}
	return none, provisioning.Rejected(withCause(err, req.Spec.Shape))
}

// start starts the domain of an attempt. With a pool, it leaves the seed there.
func (p *Provider) start(ctx context.Context, req provisioning.CreateLeaseRequest) error {
	var seed *bytes.Buffer
	text, err := p.describe(req.Key, req.Spec)
	if err == nil && p.config.Pool != "" {
		seed, err = p.seedImage(req)
	}
	if err != nil {
		return provisioning.NotStarted(err)
	}
	if req.Stateful {
		return p.startPersistent(ctx, req.Key, text, seed)
	}
	if seed != nil {
		disk, err := call(ctx, p, func(conn *libvirt.Libvirt) (string, error) { return p.uploadSeed(conn, req.Key, seed) })
		if err != nil {
			return err
		}
		text = addDevice(text, disk)
	}
	_, err = call(ctx, p, func(conn *libvirt.Libvirt) (libvirt.Domain, error) { return conn.DomainCreateXML(text, 0) })
	return err
}

// withCause adds its cause to the refusal of a create. The codes are those of virErrorNumber in
// libvirt's API. It has none for a missing image or for a full host, so the text has to tell.
// libvirt has no quotas, and does not throttle.
func withCause(err error, shape provisioning.NodeShape) error {
	switch text := err.Error(); {
	case isCode(err, libvirt.ErrConfigUnsupported), strings.Contains(text, "'"+shape.Image+"'") && strings.Contains(text, "No such file"):
		return fmt.Errorf("%w: %w", provisioning.ErrInvalidSpec, err)
	case strings.Contains(text, "Cannot allocate memory"), strings.Contains(text, "No space left on device"),
		strings.Contains(text, "is in use by driver"): // a device of the host, such as a GPU
		return fmt.Errorf("%w: %w", provisioning.ErrCapacity, err)
	}
	return err
}

// choose returns the first address of a kind, or "".
func choose(kind sshboot.AddressKind, interfaces []libvirt.DomainInterface) string {
	if kind == sshboot.PreferPrivateAddress {
		return cmp.Or(choose(sshboot.PrivateAddress, interfaces), choose("", interfaces))
	}
	for _, i := range interfaces {
		for _, address := range i.Addrs {
			if fits(kind, address.Addr) {
				return address.Addr
			}
		}
	}
	return ""
}

// fits reports whether an address is of a kind.
func fits(kind sshboot.AddressKind, address string) bool {
	ip, err := netip.ParseAddr(address)
	switch {
	case err != nil || ip.IsLoopback():
		return false
	case kind == "":
		return ip.Is4()
	case !ip.IsGlobalUnicast():
		return false
	case ip.Is6():
		return kind == sshboot.IPv6Address
	case ip.IsPrivate():
		return kind == sshboot.PrivateAddress
	}
	return kind == sshboot.PublicAddress
}

// LookupEndpoint returns the first fitting address of the machine that libvirt's DHCP
// server or the guest agent knows.
func (p *Provider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	none := provisioning.LookupEndpointResult{}
	runs, err := p.runs(ctx, req.Key)
	if isCode(err, libvirt.ErrNoDomain) || err == nil && !runs {
		return none, provisioning.LeaseLost(errGone)
	}
	if err != nil {
		return none, err
	}
	for _, source := range []libvirt.DomainInterfaceAddressesSource{libvirt.DomainInterfaceAddressesSrcLease, libvirt.DomainInterfaceAddressesSrcAgent} {
		interfaces, err := call(ctx, p, func(conn *libvirt.Libvirt) ([]libvirt.DomainInterface, error) {
			return conn.DomainInterfaceAddresses(domainOf(req.Key), uint32(source), 0)
		})
		if _, refused := errors.AsType[libvirt.Error](err); err != nil && !refused {
			return none, err
		} // a source refuses a domain that it does not know, or not yet
		if host := choose(p.config.Address, interfaces); host != "" {
			return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: host, Port: 22}}, nil
		}
	}
	return none, nil
}

// DestroyLease ends the domain, and deletes the files that were made for it. Disks that you have attached stay.
func (p *Provider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	err := p.do(ctx, func(conn *libvirt.Libvirt) error {
		return conn.DomainDestroyFlags(domainOf(req.Key), libvirt.DomainDestroyDefault)
	})
	if isOff := isCode(err, libvirt.ErrOperationInvalid); err == nil || isOff {
		err = p.do(ctx, func(conn *libvirt.Libvirt) error { return undefine(conn, req.Key) }) // a transient domain is gone by now
	}
	if err != nil && !isCode(err, libvirt.ErrNoDomain) {
		return err
	}
	if err := p.removeFiles(ctx, req.Key); err != nil {
		return err
	}
	if req.CreatesSent < 2 { // the only create was answered
		return nil
	}
	return sshboot.Settling(p.config.Settle, req.CreatesSent, req.LastCreateAt, req.Now)
}

// ListMachines yields the domains of a run. A persistent one that is off is dead.
func (p *Provider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		domains, err := p.lists.Do(ctx, run, p.listAll)
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		for _, d := range domains {
			if key, ours := run.ParseLabel(d.label); ours && !yield(provisioning.Machine{Lease: provisioning.ProviderLeaseID(d.name), Key: key, Dead: d.isOff}, nil) {
				return
			}
		}
	}
}

type labeledDomain struct {
	name, label string
	isOff       bool
}

// listAll returns the domains of all runs.
func (p *Provider) listAll(ctx context.Context, _ []provisioning.RunID) ([]labeledDomain, error) {
	domains, err := call(ctx, p, func(conn *libvirt.Libvirt) ([]libvirt.Domain, error) {
		domains, _, err := conn.ConnectListAllDomains(1, 0)
		return domains, err
	})
	if err != nil {
		return nil, err
	}
	var all []labeledDomain
	for _, d := range domains {
		text, err := call(ctx, p, func(conn *libvirt.Libvirt) (string, error) {
			return conn.DomainGetMetadata(d, int32(libvirt.DomainMetadataElement), libvirt.OptString{namespace}, 0)
		})
		if isCode(err, libvirt.ErrNoDomainMetadata, libvirt.ErrNoDomain) { // it belongs to others, or has just ended
			continue
		}
		var label string
		if err == nil {
			err = xml.Unmarshal([]byte(text), &label)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, labeledDomain{name: d.Name, label: label, isOff: d.ID < 0})
	}
	return all, nil
}

// Watch reports transient domains that end, until ctx is done or the connection is lost. Pass
// it the method Lost of your [provisioning.Controller]. It never reports a persistent domain,
// whose data Lost would give up. The error is never nil. The next call connects again.
func (p *Provider) Watch(ctx context.Context, lost func(token, reason string) bool) error {
	conn, err := p.connection()
	if err != nil {
		return err
	}
	subscription, unsubscribe := context.WithCancel(ctx)
	defer unsubscribe()
	events, err := conn.LifecycleEvents(subscription)
	if err != nil {
		return err
	}
	var failure error
	for e := range events {
		if event := libvirt.DomainEventType(e.Event); event != libvirt.DomainEventStopped && event != libvirt.DomainEventCrashed {
			continue
		}
		switch isKept, err := isPersistent(conn, e.Dom); {
		case err != nil:
			failure = fmt.Errorf("libvirtprovisioning: the connection was lost, or libvirt does not say whether %s is only off: %w", e.Dom.Name, err)
			unsubscribe()
		case !isKept:
			lost(e.Dom.Name[max(0, len(e.Dom.Name)-provisioning.TokenLength):], fmt.Sprintf("libvirt: the domain %s has ended", e.Dom.Name))
		}
	}
	return cmp.Or(context.Cause(ctx), failure, errors.New("libvirtprovisioning: the connection was lost"))
}

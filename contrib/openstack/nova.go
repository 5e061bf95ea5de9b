package openstackprovisioning

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// The facts about Nova are from https://docs.openstack.org/api-ref/compute/ and from its
// source.

// labelKey is the name of the metadata with the label of the attempt.
const labelKey = "swactor"

// softDeleted is the status of a deleted server that Nova removes later.
const softDeleted = "SOFT_DELETED"

// lost returns an error if a server has a status that it does not leave by
// itself. A server that was accepted can fail later, for example because no
// host has room for it.
func lost(server *servers.Server) error {
	if !slices.Contains([]string{"ERROR", "SHUTOFF", "SUSPENDED", "SHELVED", "SHELVED_OFFLOADED", "DELETED", softDeleted}, server.Status) {
		return nil
	}
	return withCause(server.Fault.Message, fmt.Errorf("openstackprovisioning: the server has status %s: %s", server.Status, server.Fault.Message))
}

// invalidSpec matches what Nova says about an image or a flavor that it will never take.
var invalidSpec = regexp.MustCompile(`(Image|Flavor) .* could not be found|Can not find requested image|failed to get image|Invalid (imageRef|flavorRef)|` +
	`Image .* is not active|Not authorized for image|too small for requested image|smaller than the minimum size|Only volume-backed servers`)

// overQuota matches the limits of Nova, and those of Neutron and Cinder that it passes on. A full
// network has room again when a server goes.
var overQuota = regexp.MustCompile(`(?i)quota exceeded|exceeds allowed .*quota|Maximum number of (ports|volumes allowed .*) exceeded|No fixed IP addresses available`)

// withCause adds the cause that a text of Nova names. Its API has no codes, so the texts are
// those of nova/exception.py and cinder/exception.py.
func withCause(text string, err error) error {
	switch {
	case strings.Contains(text, "No valid host"), strings.Contains(text, "availability zone is not available"):
		return fmt.Errorf("%w: %w", provisioning.ErrCapacity, err)
	case overQuota.MatchString(text):
		return fmt.Errorf("%w: %w", provisioning.ErrQuota, err)
	case invalidSpec.MatchString(text):
		return fmt.Errorf("%w: %w", provisioning.ErrInvalidSpec, err)
	}
	return err
}

// userData matches the user data of a server, which has its host key. Nova repeats a request
// that it finds invalid, and errors are logged.
var userData = regexp.MustCompile(`[\w+/=\\]{100,}`)

// classify gives an error of a call its class. created says that the call was a create.
func classify(created bool, err error) error {
	if login, failed := errors.AsType[*gophercloud.ErrUnableToReauthenticate](err); failed {
		return sshboot.CreateError(created, &http.Response{StatusCode: http.StatusUnauthorized},
			fmt.Errorf("openstackprovisioning: cannot log in again: %w", login.ErrReauth))
	}
	refusal, refused := errors.AsType[gophercloud.ErrUnexpectedResponseCode](err)
	if !refused {
		return sshboot.CreateError(created, nil, err)
	}
	refusal.Body = userData.ReplaceAll(refusal.Body, []byte("..."))
	return sshboot.CreateError(created, &http.Response{StatusCode: refusal.Actual, Header: refusal.ResponseHeader}, withCause(string(refusal.Body), refusal))
}

// absent reports whether Nova has answered that there is no such server. A 404 of a proxy
// in front of it does not say that.
func absent(err error) bool {
	refusal, refused := errors.AsType[gophercloud.ErrUnexpectedResponseCode](err)
	return refused && refusal.Actual == http.StatusNotFound && bytes.Contains(refusal.Body, []byte("itemNotFound"))
}

var errNoList = errors.New("openstackprovisioning: the answer holds no list")

// list yields the servers whose name matches a regular expression, or an error at the end.
// Without one, it yields those with Config.Tag. It repeats throttled pages after the first.
// The pager of gophercloud takes the answer {} for an empty list.
func (p *Provider) list(ctx context.Context, name string) iter.Seq2[servers.Server, error] {
	return func(yield func(servers.Server, error) bool) {
		query := make(url.Values)
		if name != "" {
			query.Set("name", name)
		} else if p.config.Tag != "" {
			query.Set("tags", p.config.Tag)
		}
		for {
			var page struct {
				Servers []servers.Server
				Links   []gophercloud.Link `json:"servers_links"` // to the next page
			}
			read := func() error {
				_, err := p.config.Compute.Get(ctx, p.config.Compute.ServiceURL("servers", "detail")+"?"+query.Encode(), &page, nil)
				return classify(false, err)
			}
			var err error
			if query.Has("marker") {
				err = sshboot.RetryPage(ctx, read)
			} else {
				err = read()
			}
			if err == nil && page.Servers == nil {
				err = errNoList
			}
			if err != nil {
				yield(servers.Server{}, err)
				return
			}
			for _, server := range page.Servers {
				if !yield(server, nil) {
					return
				}
			}
			if len(page.Servers) == 0 || len(page.Links) == 0 {
				return
			}
			query.Set("marker", page.Servers[len(page.Servers)-1].ID)
		}
	}
}

// find returns the servers of an attempt. The name only shortens the list.
func (p *Provider) find(ctx context.Context, key provisioning.ExternalKey) (found []sshboot.Found, err error) {
	for server, err := range p.list(ctx, "^"+key.Name(63)+"$") {
		if err != nil {
			return nil, err
		}
		if server.Metadata[labelKey] == key.Label() {
			found = append(found, sshboot.Found{Lease: provisioning.ProviderLeaseID(server.ID), Lost: lost(&server)})
		}
	}
	return found, nil
}

var uuid = regexp.MustCompile(`^[0-9a-fA-F-]{36}$`)

// maxLabel is the longest value of metadata.
const maxLabel = 255

// ValidateGroup refuses groups that the provider cannot rent.
func (p *Provider) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults sshboot.Faults
	faults.Check(sshboot.LabelLength(group) > maxLabel, "groupId", "is too long for the metadata of a server")
	faults.Check(!uuid.MatchString(group.Shape.Image), "shape.image", "must be the ID of an image")
	faults.Check(group.Shape.InstanceType == "", "shape.instanceType", "must be the ID of a flavor")
	faults.Unsupported(group.Shape, "is not supported", "image", "instanceType", "zone", "diskGB")
	return faults
}

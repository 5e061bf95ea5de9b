package openstackprovisioning

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// reply is an answer of Nova, which has texts and no codes.
type reply struct {
	status int
	text   string
}

// asFault is the status of a create that succeeds. The server then has the status ERROR, with the text as its fault.
const asFault = http.StatusAccepted

const exceptions = "nova/exception.py of Nova 26"

var novaAnswers = answers.Table[reply]{
	Answers: map[answers.Entry][]answers.Answer[reply]{
		answers.MissingImage: slices.Concat(
			answers.From("nova/api/openstack/compute/servers.py of Nova 26", reply{400, "Can not find requested image"}),
			answers.From(exceptions, reply{400, "Image 155d900f is not active."})),
		answers.ForbiddenImage: answers.From(exceptions, reply{400, "Not authorized for image 155d900f."}),
		answers.ImageTooLarge: answers.From(exceptions,
			reply{400, "Flavor's disk is too small for requested image."},
			reply{400, "Flavor's disk is smaller than the minimum size specified in image metadata."}),
		answers.MissingType:  answers.From(exceptions, reply{400, "Flavor 1 could not be found."}),
		answers.NotPermitted: answers.From(exceptions, reply{403, "Policy doesn't allow os_compute_api:servers:create to be performed."}),
		answers.WrongSetting: answers.From("nova/network/neutron.py of Nova 26", reply{409, "Multiple possible networks found, use a Network ID to be more specific."}),
		answers.Shortage:     answers.From(exceptions, reply{asFault, "No valid host was found. There are not enough hosts available."}),
		answers.Quota: slices.Concat(
			answers.From(exceptions,
				reply{403, "Quota exceeded for cores: Requested 4, but already used 20 of 20 cores"}, reply{403, "Maximum number of ports exceeded"}),
			answers.From("cinder/exception.py of Cinder", reply{asFault, "Build of instance 1 aborted: Requested volume or snapshot exceeds allowed gigabytes quota."})),
		answers.FullNetwork:   answers.From(exceptions, reply{asFault, "No fixed IP addresses available for network: private"}),
		answers.RateLimit:     answers.From(answers.Assumed, reply{429, ""}),
		answers.InternalError: answers.From("nova/api/openstack/wsgi.py of Nova 26", reply{500, "Unexpected API Error."}),
		answers.AlreadyGone:   answers.From(exceptions, reply{404, "Instance 1 could not be found."}),
	},
	NoneKnown: map[answers.Entry]string{
		answers.WrongArchitecture: "no answer is known that differs from that for a shortage",
		answers.UnfitType:         "no report was found",
		answers.BadCredentials:    "they fail the login at Keystone, so that no create is sent",
		answers.Eviction:          "Nova has no spot machines",
		answers.BrokenHost:        "Nova tries other hosts by itself, and its answer after the last one does not say whether the image is to blame",
		answers.RateLimit:         "a proxy in front of Nova may set one, but no answer of one was found",
	},
}

// failingNova gives one answer to all creates.
type failingNova struct {
	create  reply
	missing string // its text for a server that does not exist
	made    int
	servers map[string]bool
}

func (n *failingNova) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch id := path.Base(r.URL.Path); {
	case r.Method == http.MethodPost && n.create.status == asFault:
		n.made++
		n.servers[fmt.Sprint(n.made)] = true
		w.WriteHeader(asFault)
		fmt.Fprintf(w, `{"server": {"id": "%d"}}`, n.made)
	case r.Method == http.MethodPost:
		http.Error(w, fmt.Sprintf(`{"computeFault": {"message": %q}}`, n.create.text), n.create.status)
	case id == "detail":
		fmt.Fprint(w, `{"servers": []}`)
	case !n.servers[id]:
		http.Error(w, fmt.Sprintf(`{"itemNotFound": {"message": %q}}`, n.missing), http.StatusNotFound)
	case r.Method == http.MethodDelete:
		delete(n.servers, id)
		w.WriteHeader(http.StatusNoContent)
	default:
		fmt.Fprintf(w, `{"server": {"id": %q, "status": "ERROR", "fault": {"message": %q}}}`, id, n.create.text)
	}
}

// open returns a provider for virtual time.
func (n *failingNova) open(t *testing.T) *Provider {
	n.servers = make(map[string]bool)
	compute := client("http://127.0.0.1", "member")
	compute.HTTPClient.Transport = &providertest.Wire{Handler: n}
	provider, err := New(Config{Compute: compute, Secret: make(sshboot.Secret, 32)})
	require.NoError(t, err)
	return provider
}

func TestAnswers(t *testing.T) {
	answers.Check(t, novaAnswers, func(t *testing.T, means providertest.Meaning, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			nova := &failingNova{create: answer}
			providertest.CheckAnswer(t, means, nova.open(t), group)
			require.Empty(t, nova.servers)
		})
	}, func(t *testing.T, answer reply) {
		synctest.Test(t, func(t *testing.T) {
			nova := &failingNova{create: reply{status: asFault}, missing: answer.text}
			answers.RequireGone(t, nova.open(t), group.Shape, func(lease provisioning.ProviderLeaseID) { delete(nova.servers, string(lease)) })
		})
	})
}

package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func (r *rehearsal) prefersPrivate() bool { return r.last.choices.site("here", "", nil).PrefersPrivate }

func TestAProviderThatWasPublicByDefaultStaysSoUntilTheFileChooses(t *testing.T) {
	takeOver(t, "ec2-1", func(r *rehearsal) {
		assert.Contains(r.t, r.reload("version: 1", "version: 3"), "The provider here keeps its public addresses")
		r.reload("image: a", "image: b")
		r.reload("count: 3", "count: 0")
		r.reload("count: 0", "count: 3")
		assert.False(r.t, r.prefersPrivate())

		assert.NotContains(r.t, r.reload("eu-west-1", "eu-west-1, address: private"), "keeps its public addresses")
		r.reload(", address: private", "")
		r.reload()
		assert.True(r.t, r.prefersPrivate(), "removing the key asks for the default")
	})
}

func TestAnyOtherProviderPrefersPrivateAddresses(t *testing.T) {
	story := func(r *rehearsal) {
		assert.NotContains(r.t, r.reload(), "The provider here")
		assert.True(r.t, r.prefersPrivate())
	}
	takeOver(t, "ec2-2", story)
	rehearse(t, []string{"local: {}", "ec2: {region: eu-west-1}"}, story)
}

func TestANewNetworkDoesNotSplitTheAddressesOfAGroup(t *testing.T) {
	rehearse(t, []string{"local: {}", "hetzner: {tokenFile: token}"}, func(r *rehearsal) {
		assert.Contains(r.t, r.reload("token}", "token, networks: [7]}"), "keeps its public addresses")
		assert.False(r.t, r.prefersPrivate())
	})
}

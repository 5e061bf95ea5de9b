package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func (r *rehearsal) prefersPrivate() bool { return r.last.choices.site("here", "", nil).PrefersPrivate }

func TestAProviderKeepsItsKindOfAddressWhileItHasMachines(t *testing.T) {
	for _, c := range []struct {
		from, to, kept, next string
	}{{"version: 1", "version: 2", "public", "private"}, {"version: 2", "version: 1", "private", "public"}} {
		rehearse(t, []string{"version: 1", c.from, "local: {}", "ec2: {region: eu-west-1}"}, func(r *rehearsal) {
			assert.Contains(r.t, r.reload(c.from, c.to), "The provider here keeps its "+c.kept+" addresses")
			r.reload("image: a", "image: b")
			r.reload("count: 3", "count: 0")
			assert.Equal(r.t, c.kept == "private", r.prefersPrivate())
			assert.Contains(r.t, r.reload("count: 0", "count: 3"), "The provider here lists its new machines by their "+c.next+" addresses")
			assert.NotContains(r.t, r.reload(), "The provider here")
			assert.Equal(r.t, c.next == "private", r.prefersPrivate())
		})
	}
}

func TestRemovingTheKeyAddressGivesTheDefaultOfTheVersion(t *testing.T) {
	rehearse(t, []string{"local: {}", "ec2: {region: eu-west-1, address: private}"}, func(r *rehearsal) {
		r.reload("version: 1", "version: 2", ", address: private", "")
		r.reload()
		assert.True(r.t, r.prefersPrivate())
	})
}

func TestANewNetworkDoesNotSplitTheAddressesOfAGroup(t *testing.T) {
	rehearse(t, []string{"version: 1", "version: 2", "local: {}", "hetzner: {tokenFile: token}"}, func(r *rehearsal) {
		assert.Contains(r.t, r.reload("token}", "token, networks: [7]}"), "keeps its public addresses")
		assert.False(r.t, r.prefersPrivate())
	})
}

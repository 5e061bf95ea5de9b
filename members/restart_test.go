package members

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/memberscript"
)

func TestAQuorumGetsNewAddressesOneByOne(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"undisturbed":                   func(*world) {},
		"with a restart of the service": func(w *world) { w.restart() },
		"with lost answers": func(w *world) {
			for _, p := range w.live() {
				w.set(func() { p.losesAnswers = 1 })
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.restartsStranded = true
				w.settle()
				starts, least := w.starts(), 3
				watch := func() {
					least = min(least, w.count(func(p *program) bool {
						return p.works() && p.Health == memberscript.Passed && groupOf(p.key.Node) == "q"
					}))
				}
				w.retire("vault-0")
				w.pass(2*minute, watch)
				trouble(w)
				w.pass(8*minute, watch)
				assert.Equal(w.t, 2, least)
				assert.Equal(w.t, starts+4, w.starts())
				assert.Equal(w.t, 4, w.working())
				for _, slot := range []provisioning.LogicalNodeID{"q-0", "q-1", "q-2"} {
					assert.Contains(w.t, w.in(slot).Given, w.offered("q")[0])
				}
			}, storyGroup{id: "q", count: 3, membership: Quorum, needs: []provisioning.NodeGroupID{"vault"}}, needing("vault", 1))
		})
	}
}

func TestARestartThatHasToWaitIsNotSilent(t *testing.T) {
	play(t, func(w *world) {
		w.restartsStranded = true
		w.settle()
		w.switchOff(w.in("q-1"))
		w.retire("vault-0")
		w.pass(5 * minute)
		texts, _ := w.concerns("q")
		assert.Contains(w.t, texts, "q-0 works. A needed group has changed, and a restart for its new addresses has to wait: q-1 is not healthy")
	}, storyGroup{id: "q", count: 3, membership: Quorum, needs: []provisioning.NodeGroupID{"vault"}}, needing("vault", 1))
}

package capacity_test

import (
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/status"
)

// expectPreviewed takes an action on the status page, and checks that its preview has named
// each machine that goes.
func (w *world) expectPreviewed(action, args string) {
	page := status.HandlerWith(w.c, status.Release|status.Resize|status.RollBack)
	preview, answer, before := httptest.NewRecorder(), httptest.NewRecorder(), w.Machines()
	page.ServeHTTP(preview, httptest.NewRequest("GET", "/preview.json?action="+action+"&"+args, nil))
	page.ServeHTTP(answer, httptest.NewRequest("POST", "/"+action+"?"+args, nil))
	require.Equal(w.t, 204, answer.Code, answer.Body)
	require.Less(w.t, w.run(time.Hour).LiveTotal(), len(before))
	for _, m := range before {
		if w.LiveKey(m.Key) == 0 {
			require.Contains(w.t, preview.Body.String(), `"node":"`+string(m.Key.Node)+`"`)
		}
	}
}

func TestPreviewNamesTheStandInOfARemovedSlot(t *testing.T) {
	for action, args := range map[string]string{"release": "id=w-1", "resize": "id=w&count=1"} {
		w := newWorld(t, group(2, spotA, spotB)).start().run(time.Hour)
		w.interrupt(w.Machines()[1].Key)
		require.True(t, w.run(3*time.Minute).explain("w-2").Ready)
		w.expectPreviewed(action, args)
	}
}

func TestPreviewNamesAStandInBelowTheCount(t *testing.T) {
	g := group(1, spotA, spotB)
	g.Capacity.KeepStandIns = true
	w := newWorld(t, g).start().run(time.Hour)
	w.interrupt(w.Machines()[0].Key)
	w.run(time.Hour).edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(time.Minute)
	require.Equal(t, 1, w.Live("w-0"))
	w.expectPreviewed("roll-back", "id=w")
}

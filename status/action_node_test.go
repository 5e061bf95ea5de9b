package status

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestEndDrainOfAnOrphan(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.fake.Script("w-9", provisioning.DrainNode, fakebackend.Repeat(100, fakebackend.Busy())...)
		key := provisioning.ExternalKey{Run: "run", Node: "w-9", Attempt: 99}
		f.fake.Add(key)
		elapse(30 * time.Minute)
		require.True(t, f.Status().Paused)
		for _, action := range []string{"/end-drain", "/retire", "/replace"} {
			require.Equal(t, http.StatusConflict, f.post(action+"?id=/orphans-0"), "a pause keeps orphans")
		}
		require.Equal(t, http.StatusNoContent, f.post("/resume"))
		elapse(5 * time.Minute)
		require.Equal(t, 1, f.fake.LiveKey(key))
		require.Equal(t, "/orphans-0", f.do("end-drain", "id=/orphans-0"))
		require.Zero(t, f.fake.LiveKey(key))
	})
}

func TestReplaceSparesTheSuccessor(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		h := &handler{controller: f.Controller, actions: Replace}
		late, err := h.prepare("replace", url.Values{"id": {"w-0"}})
		require.NoError(t, err)
		f.do("retire", "id=w-0")
		require.NoError(t, late.apply(t.Context()))
		elapse(time.Minute)
		require.Equal(t, 1, f.fake.Destroyed("w-0"))
	})
}

func TestPreviewsTellOfAStandIn(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.startJob("w-0")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-0"))
		elapse(5 * time.Minute)
		require.Contains(t, get[preview](f, "/preview.json?action=end-drain&id=w-0").Text, "stand-in")
		f.do("pause-all", "")
		require.Equal(t, "w-4", namesOf(get[preview](f, "/preview.json?action=resume").Entries), "w-0 goes anyway")
		require.Equal(t, "w-0", f.do("end-drain", "id=w-0"))
		require.Equal(t, "w-4", f.do("resume", ""))
	})
}

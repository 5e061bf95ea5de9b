// This file checks the keys that 85e4f813 has added to the file of provisiond, and the images that its store keeps.

package compat

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestKeys(t *testing.T) {
	var image atomic.Value
	aws := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Amz-Target") != "AmazonSSM.GetParameter" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"Parameter": {"Value": %q}}`, image.Load())
	}))
	t.Cleanup(aws.Close)
	s := newSite(t)
	s.env = append(s.env, "AWS_ENDPOINT_URL="+aws.URL)
	s.write("token", "secret\n")
	s.write("munge.key", strings.Repeat("\x00\xff", 32))
	s.configure(serviceFile(t, "cluster-keys"))

	image.Store("ami-00000001")
	released := s.meaning(*oldService)
	s.assert(released.Shape.Group("db").Shape.Image == "ami-00000001", "the release has looked the image up")
	s.assert(released.DrainLimits != nil, "the release has stored the drainTimeout")
	image.Store("ami-00000002") // only a reload may roll this one out
	s.meaning(*newService).expectAs(t, released)

	t.Run("large-providers", func(t *testing.T) { testLargeProviders(t, "large-addresses") })
}

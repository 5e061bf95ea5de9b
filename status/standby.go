// This file serves the page of a process that has no controller.

package status

import (
	"cmp"
	"errors"
	"net/http"
	"path"

	"github.com/swactor/provisioning"
)

var errStandby = errors.New("this process stands by and does not drive the run")

// StandbyHandler takes the place of the status page while a process has no controller.
// status is usually the method Status of a metrics.Monitor.
//
// It answers every request with 503, so that a load balancer avoids the process. The text
// is [provisioning.Status.StoreErr], or else says that the process stands by. A browser
// still gets the page, which shows that text, and shows the cluster as soon as a [Handler]
// serves the path again. The text may name the database, so put authentication in front.
func StandbyHandler(status func() provisioning.Status) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sendUnavailable(w, r, cmp.Or(status().StoreErr(), errStandby))
	})
}

// sendUnavailable answers 503, with the page for a browser and with the reason for all else.
func sendUnavailable(w http.ResponseWriter, r *http.Request, why error) {
	setHeaders(w.Header())
	if _, name := path.Split(r.URL.Path); name == "" && r.Method == http.MethodGet {
		sendPage(w, http.StatusServiceUnavailable)
		return
	}
	http.Error(w, why.Error(), http.StatusServiceUnavailable)
}

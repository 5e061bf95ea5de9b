// This file serves the list of a manager's clusters, and leads to the page of each.

package status

import (
	"cmp"
	_ "embed"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

// Clusters is a Manager of package clusters, or your own view of some of its clusters.
type Clusters interface {
	Conditions() map[string]condition.Condition
	// Inspect returns a controller unless it fails.
	Inspect(name string) (*provisioning.Controller, map[provisioning.NodeGroupID]condition.Condition, error)
}

// ClustersHandler returns a page that lists clusters with their conditions, the worst first. Register it for a path that
// ends in a slash, and put authentication in front of it, as for [Handler]. These paths are relative to that one:
//
//	clusters.json   the condition of each cluster, by its name
//	cluster=NAME/   the status page of a cluster, with the allowed actions
//
// The page of a cluster records events and counts from its first request on. A manager refuses the actions that update the shape.
func ClustersHandler(all Clusters, allowed Actions) http.Handler {
	return &clusterList{all: all, actions: allowed, pages: make(map[string]clusterPage)}
}

// clusterMark begins the part of a path that has a name. The handler does not know where it is registered.
const clusterMark = "cluster="

//go:embed clusters.html
var listMarkup string

type clusterList struct {
	all     Clusters
	actions Actions

	mu    sync.Mutex
	pages map[string]clusterPage
}

type clusterPage struct {
	*Page
	run provisioning.RunID // a name may be used again
}

func (l *clusterList) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setHeaders(w.Header())
	dir, file := path.Split(r.URL.EscapedPath())
	switch escaped, isOfCluster := strings.CutPrefix(path.Base(dir), clusterMark); {
	case isOfCluster:
		name, _ := url.PathUnescape(escaped) // EscapedPath is valid
		l.serveCluster(w, r, name)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		http.Error(w, "this page is read-only", http.StatusMethodNotAllowed)
	case file == "clusters.json":
		reply(w, l.all.Conditions(), nil)
	case file == "":
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		io.WriteString(w, renderList(l.all.Conditions(), time.Now())) // fails only if the client has gone
	default:
		http.NotFound(w, r)
	}
}

func (l *clusterList) serveCluster(w http.ResponseWriter, r *http.Request, name string) {
	switch p, err := l.pageOf(name); {
	case err != nil && l.all.Conditions()[name].State == "":
		http.Error(w, err.Error(), http.StatusNotFound)
	case err != nil:
		sendUnavailable(w, r, err)
	default:
		p.ServeHTTP(w, r)
	}
}

// pageOf drops the pages of deleted clusters whenever it adds one.
func (l *clusterList) pageOf(name string) (*Page, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	controller, _, err := l.all.Inspect(name)
	if err != nil {
		return nil, err
	}
	p, has := l.pages[name]
	if run := controller.Shape().RunID; !has || p.run != run {
		present := l.all.Conditions()
		for other, old := range l.pages {
			if _, exists := present[other]; !exists || other == name {
				old.Show(nil)
				delete(l.pages, other)
			}
		}
		p = clusterPage{NewPage(l.actions, nil), run}
		p.memory.name = name
		p.ShowConditions(func() conditions {
			_, groups, _ := l.all.Inspect(name) // the next request gets the error
			all := conditions{"": l.all.Conditions()[name]}
			maps.Copy(all, groups)
			return all
		})
		l.pages[name] = p
	}
	p.Show(controller)
	return p.Page, nil
}

func renderList(all map[string]condition.Condition, now time.Time) string {
	worstFirst := func(a, b string) int {
		return cmp.Or(cmp.Compare(slices.Index(assess.States, all[b].State), slices.Index(assess.States, all[a].State)), cmp.Compare(a, b))
	}
	var rows, totals strings.Builder
	counts := make(map[condition.State]int)
	for _, name := range slices.SortedFunc(maps.Keys(all), worstFirst) {
		c, advice := all[name], ""
		if counts[c.State]++; len(c.Remedies) > 0 {
			advice = "To do: " + c.Remedies[0].Text
		}
		writeEscaped(&rows, `<tr><td><a class="name" href="./%s/">%s</a><td><span class="pill" data-condition="%s">%[3]s</span><td>%s<td>%s<td>%s <b>%s</b>`,
			clusterMark+url.PathEscape(name), name, c.State, now.Sub(c.Since).Round(time.Second), c.Reason, cut(c.Message), advice)
	}
	for _, state := range slices.Backward(assess.States) {
		if counts[state] > 0 {
			writeEscaped(&totals, `<span class="pill" data-condition="%s">%s %[1]s</span>`, state, counts[state])
		}
	}
	return strings.NewReplacer("/* style */", style, "<!-- totals -->", cmp.Or(totals.String(), "none"), "<!-- rows -->", rows.String()).Replace(listMarkup)
}

// writeEscaped writes a line of markup, in which each value stays text. Package html/template would keep the linker from
// dropping unused methods, in every program that has a status page.
func writeEscaped(to *strings.Builder, markup string, values ...any) {
	var texts []any
	for _, value := range values {
		texts = append(texts, html.EscapeString(fmt.Sprint(value)))
	}
	fmt.Fprintf(to, markup+"\n", texts...)
}

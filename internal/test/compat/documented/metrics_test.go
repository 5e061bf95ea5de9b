//go:build linux

// This file looks for the metrics of the docs in the checkout's collectors.

package documented

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const metricsPage = "contrib/prometheus/README.md"

var (
	metricRow    = regexp.MustCompile("^\\| `(\\w+)`")
	metricPrefix = regexp.MustCompile("names begin with `(\\w+)`")
	metricName   = regexp.MustCompile("`(provisioning_\\w*[a-z])[`{]")
	description  = regexp.MustCompile(`fqName: "(\w+)".*variableLabels: \{(.*)\}\}`)
)

// shownMetrics returns the labels of each metric. They are nil if the page does not have them in a table.
func shownMetrics(page string) map[string][]string {
	metrics, prefix := map[string][]string{}, ""
	for _, name := range submatches(metricName, page) {
		metrics[name] = nil
	}
	for line := range strings.Lines(page) {
		if match := metricPrefix.FindStringSubmatch(line); match != nil {
			prefix = match[1]
		}
		if match := metricRow.FindStringSubmatch(line); match != nil {
			var labels []string
			if cells := strings.Split(strings.Trim(line, "|\n"), "|"); len(cells) > 2 {
				labels = sortedLabels(cells[len(cells)-2])
			}
			metrics[prefix+match[1]] = labels
		}
	}
	return metrics
}

func sortedLabels(list string) []string {
	labels := strings.Fields(strings.ReplaceAll(list, ",", " "))
	slices.Sort(labels)
	return labels
}

func metricsSubject(release docs, module string) subject {
	return subject{"metrics", []string{metricsPage}, func(t *testing.T) error {
		source, err := os.ReadFile("testdata/describe.go")
		require.NoError(t, err)
		writeFile(t, filepath.Join(module, "describe/main.go"), string(source))
		exported := map[string][]string{}
		for _, match := range description.FindAllStringSubmatch(mustRun(t, module, "go", "run", "./describe"), -1) {
			exported[match[1]] = sortedLabels(match[2])
		}

		shown := shownMetrics(release.text(metricsPage))
		require.NotEmpty(t, shown)
		var missing []string
		for name, labels := range shown {
			if has, ok := exported[name]; !ok || labels != nil && !slices.Equal(has, labels) {
				missing = append(missing, fmt.Sprint(name, labels))
			}
		}
		if len(missing) > 0 {
			slices.Sort(missing)
			return fmt.Errorf("no collector exports %s", strings.Join(missing, ", "))
		}
		return nil
	}}
}

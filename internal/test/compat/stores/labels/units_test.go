package labels

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/phonehome"
)

// unitNames finds the names that the scripts of phonehome give to systemd.
var unitNames = map[string]*regexp.Regexp{
	"timer": regexp.MustCompile(`--unit=[\w-]+`),
	"late":  regexp.MustCompile(`/run/systemd/system/[\w-]+`),
}

// A machine keeps its user data and its units, and fetches the newest script at a reboot. With other names, that would start a
// second timer or a second unit. Units need a guest, so this test compares only the names. The scenario
// "choices" of package statedirs does that for the script for every boot.
func TestUnits(t *testing.T) {
	record := func(t *testing.T) map[string][]string {
		scripts := phonehome.Timer(p.CreateLeaseRequest{Key: keys[0], EndAfter: time.Hour}, "true") + fetchLoop(t)
		units := map[string][]string{}
		for role, pattern := range unitNames {
			if units[role] = slices.Compact(slices.Sorted(slices.Values(pattern.FindAllString(scripts, -1)))); units[role] == nil {
				t.Fatal("the scripts name no unit for", role)
			}
		}
		return units
	}
	fixture.Each(t, "units.json", record, func(t *testing.T, kept map[string][]string) {
		for role, names := range kept {
			t.Run(role, func(t *testing.T) { fixture.Whole(t, "names", names, record(t)[role]) })
		}
	})
}

// fetchLoop returns the script that the loader of a machine gets.
func fetchLoop(t *testing.T) string {
	home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(secret)}
	backend, err := phonehome.New(fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}, home)
	fixture.Must(t, err)
	_, err = backend.CreateLease(t.Context(), p.CreateLeaseRequest{Key: keys[0], Spec: p.LogicalNodeSpec{Boot: p.BootSpec{StartSwactorCommand: "agent"}}})
	fixture.Must(t, err)
	request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, home.URL, strings.NewReader("script=1"))
	request.Header.Set("Authorization", "Bearer "+home.Credential(keys[0]))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	answer := httptest.NewRecorder()
	backend.ServeHTTP(answer, request)
	if answer.Code != http.StatusOK {
		t.Fatalf("the loader gets status %d: %s", answer.Code, answer.Body)
	}
	return answer.Body.String()
}

package githubprovisioning

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestLabelsAndRepositoriesWorkAsPeopleTypeThem(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"blanks around labels":        func(c *Config) { c.Groups[0].Labels = []string{"self-hosted", " big "} },
		"another case":                func(c *Config) { c.Groups[0].Labels, c.Repositories = []string{"Self-Hosted", "BIG"}, []string{"App"} },
		"blanks around names":         func(c *Config) { c.Organization, c.Repositories = " acme", []string{"site", " app\n"} },
		"full names":                  func(c *Config) { c.Repositories = []string{"acme/site", "ACME/app.git", "app"} },
		"a token from a file":         func(c *Config) { c.Token += "\n" },
		"the address of the API":      func(c *Config) { c.URL += "/api/v3/" },
		"the runners of a repository": ofRepository,
	} {
		server := newGitHub(t).connect(change)
		require.Equal(t, 200, announce(server, (&fakeJob{id: 1, run: 1, repo: "app", status: queued, labels: []string{"self-hosted", "Big"}}).event()))
		assert.Equal(t, 1, must(server.Router().System("big").Survey(t.Context())).Waiting, name)
	}
}

func TestAWrongConfigIsRefusedWithTheReason(t *testing.T) {
	for _, c := range []struct {
		reason string
		change func(*Config)
	}{
		{"bracket", func(c *Config) { c.Groups[0].Labels = []string{"[self-hosted", " big]"} }},
		{"comma", func(c *Config) { c.Groups[0].Labels = []string{"self-hosted, big"} }},
		{"Repositories is empty", func(c *Config) { c.Repositories = nil }},
		{"entry 2", func(c *Config) { c.Repositories = []string{"app", ""} }},
		{"entry 1", func(c *Config) { c.Repositories = []string{"site, app"} }},
		{"entry 1", func(c *Config) { c.Repositories = []string{".."} }},
		{"entry 1", func(c *Config) { c.Repositories = []string{"https://secret@github.test/acme/app"} }},
		{"other/app, which is not in the organization acme", func(c *Config) { c.Repositories = []string{"other/app"} }},
		{"OWNER/NAME", func(c *Config) { c.Organization = "" }},
		{"exactly one", func(c *Config) { c.Organization, c.Repositories = "", []string{"acme/app", "acme/site"} }},
		{"Organization must be a name", func(c *Config) { c.Organization = "github.test/acme" }},
		{"RunnerGroup", func(c *Config) { c.RunnerGroup = -1 }},
		{"Token must be set, or else", func(c *Config) { c.Token = " " }},
		{"Token must be set, or else", func(c *Config) { c.AppID = "42" }},
		{"Token has a blank", func(c *Config) { c.Token = "Bearer secret" }},
		{"AppID", func(c *Config) { asApp(c); c.AppID = "" }},
		{"AppKey must be a private RSA key", func(c *Config) { asApp(c); c.AppKey = []byte("/etc/secret.pem") }},
		{"URL must be https://", func(c *Config) { c.URL = "github.test" }},
		{"URL must be https://", func(c *Config) { c.URL = "https://me:secret@github.test" }},
		{"in the clear", func(c *Config) { c.URL = "http://github.test" }},
		{"path", func(c *Config) { c.URL = "https://github.test/acme" }},
	} {
		config := newGitHub(t).config()
		c.change(&config)
		_, err := New(config)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, c.reason)
		assert.ErrorContains(t, err, c.reason)
		assert.NotContains(t, err.Error(), "secret")
	}
}

// GitHub answers 404 for what a token may not see, so its own words do not say what is wrong.
func TestARefusalNamesTheFieldsToCheck(t *testing.T) {
	for advice, change := range map[string]func(*Config){
		"check the token":        func(c *Config) { c.Token = "expired" },
		"check the organization": func(c *Config) { c.Organization = "acne" },
		"check the runner group": func(c *Config) { c.RunnerGroup = 5 },
	} {
		system := newGitHub(t).connect(change).Router().System("big")
		_, err := system.Survey(t.Context())
		if err == nil {
			_, err = system.Enroll(t.Context(), "a")
			assert.ErrorIs(t, err, provisioning.ErrRejected)
		}
		assert.ErrorContains(t, err, advice)
	}
}

func TestTheAddressOfTheAPI(t *testing.T) {
	for typed, want := range map[string]string{
		"":                                "https://api.github.com/",
		"https://GitHub.com/":             "https://api.github.com/",
		"https://api.github.com":          "https://api.github.com/",
		"https://acme.ghe.com":            "https://api.acme.ghe.com/",
		"https://api.acme.ghe.com":        "https://api.acme.ghe.com/",
		"https://git.example.com:8443":    "https://git.example.com:8443/api/v3/",
		"https://api.example.com/api/v3/": "https://api.example.com/api/v3/",
		"http://127.0.0.1:3000":           "http://127.0.0.1:3000/api/v3/",
	} {
		assert.Equal(t, want, must(apiURL(typed)).String(), typed)
	}
}

func TestARedirectTakesTheTokenToNoOtherServer(t *testing.T) {
	s := newGitHub(t)
	s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		http.Redirect(w, r, "https://login.test/", http.StatusFound)
		return true
	}
	s.routes.HandleFunc("login.test/", func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") })
	assert.ErrorContains(t, s.connect().actions.Drain(t.Context(), "a"), "redirects to another server")
}

// Package githubprovisioning rents machines for the jobs of GitHub Actions. It has never met GitHub or a
// real runner: README.md says what it was tested with, and how to check it with your own account.
//
// A [Server] gives each group of machines a System for its [agents.Scaler]. Each machine gets a
// just-in-time runner, which takes one job:
//
//	server, err := githubprovisioning.New(githubprovisioning.Config{
//		Organization: "acme", Repositories: []string{"app"}, Token: token, WebhookSecret: secret,
//		Groups: []ci.Group{{ID: "small", Labels: []string{"self-hosted", "linux"}}},
//	})
//	defer server.Close()
//	http.Handle("POST /webhook", server.Webhook())
//	scaler, err := agents.New(agents.Config{Group: "small", System: server.Router().System("small"), Max: 20})
//
// The Boot of the group comes from [Boot].
package githubprovisioning

import (
	"cmp"
	"log/slog"
	"net/http"
	"strings"
	"unicode"

	"github.com/swactor/provisioning/agents/ci"
)

// Config configures a [Server]. It needs Repositories, and either Token, or AppID and AppKey.
type Config struct {
	// URL is the address of an Enterprise Server, such as https://github.example.com, or of an
	// enterprise at ghe.com. Empty means https://github.com.
	URL string
	// Organization owns the runners. If it is empty, they belong to the only entry of Repositories,
	// which may be that of a personal account.
	Organization string
	// Repositories are those whose jobs rent machines, as OWNER/NAME, or as NAME in the Organization.
	Repositories []string
	// RunnerGroup is the ID of the runner group, which has to admit the Repositories. 0 means 1, the
	// default group.
	RunnerGroup int64

	// Token is a personal access token. README.md has the permissions.
	Token string
	// AppID is the App ID or the client ID of a GitHub App that is installed on the Organization or the
	// repository. The server finds the installation, and renews its token each hour.
	AppID string
	// AppKey is the content of the App's .pem file.
	AppKey []byte
	// WebhookSecret is the secret of the webhook. If it is empty, [Server.Webhook] refuses all events,
	// and only polls find the jobs.
	WebhookSecret string

	// Groups are those of the [ci.Router], in the order in which they get jobs. A runner has only the
	// labels of its group, so list "self-hosted" too.
	Groups []ci.Group
	// Log gets a warning for jobs that fit no group. nil means the controller's Logger.
	Log *slog.Logger
	// Transport makes the requests. Set it to trust the certificate of an Enterprise Server. nil means
	// http.DefaultTransport.
	Transport http.RoundTripper
}

// Server is an organization or a repository at GitHub. Use one for all groups, because they share
// GitHub's rate limit. It is safe for concurrent use.
//
// It makes requests only while a scaler surveys it. So there is nothing to start, and a standby
// uses none of the rate limit.
type Server struct {
	actions *actions
	router  *ci.Router
	webhook webhook
}

// New returns a server. It makes no request. The error wraps [provisioning.ErrInvalidConfig], and
// contains no secret.
func New(config Config) (*Server, error) {
	scope, err := newScope(config.Organization, config.Repositories)
	if err != nil {
		return nil, err
	}
	if config.RunnerGroup < 0 {
		return nil, invalid("RunnerGroup", "is %d, must be the ID of a runner group", config.RunnerGroup)
	}
	client, err := newClient(config, scope)
	if err != nil {
		return nil, err
	}
	actions := newActions(newRunners(client, scope, cmp.Or(config.RunnerGroup, 1)))
	router, err := ci.New(ci.Config{Server: actions, Groups: config.Groups, Log: config.Log})
	if err != nil {
		actions.close()
		return nil, err
	}
	actions.wake = router.Wake
	return &Server{actions, router, webhook{scope, []byte(config.WebhookSecret), actions.hear}}, nil
}

func newClient(config Config, scope scope) (*client, error) {
	root, err := apiURL(config.URL)
	if err != nil {
		return nil, err
	}
	c := &client{token: strings.TrimSpace(config.Token), limits: newLimits()} // a token from a file ends in a newline
	switch hasApp := config.AppID != "" || len(config.AppKey) > 0; {
	case hasApp == (c.token != ""):
		err = invalid("Token", "must be set, or else the ID and the key of an App, but not both")
	case hasApp:
		c.app, err = newApp(config.AppID, config.AppKey, scope)
	case strings.ContainsFunc(c.token, func(r rune) bool { return r <= ' ' || r >= unicode.MaxASCII }):
		err = invalid("Token", "has a blank or another character that no token has")
	}
	if err != nil {
		return nil, err
	}
	if config.Transport == nil {
		config.Transport = http.DefaultTransport
	}
	c.api, err = newAPI(root, config.Transport)
	return c, err
}

// Router returns the router of the groups. Its method System gives each scaler its System, and
// SetGroups changes the groups.
func (s *Server) Router() *ci.Router { return s.router }

// Webhook returns the handler for GitHub's event "Workflow jobs". A queued job makes the scalers
// rent within a second. With standbys, the route should lead to the owner of the run.
func (s *Server) Webhook() http.Handler { return s.webhook }

// Close ends the requests that a survey has left running, and waits for them. Later surveys fail, so
// call it after the controller's Close, which may need one. Runners and their jobs are not affected.
func (s *Server) Close() { s.actions.close() }

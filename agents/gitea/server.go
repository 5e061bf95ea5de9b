// This file is the ci.Server of Gitea.

package gitea

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

// ServerConfig configures a [Server]. URL and Token are required.
type ServerConfig struct {
	// URL is where the service and the machines reach Gitea, such as https://git.example.com.
	URL string
	// Scope is an organization such as "acme", or a repository such as "acme/app". Only its jobs rent
	// machines, and the runners take no others. Empty means the repositories of all users.
	Scope string
	// Token is an access token. For an organization it is that of an owner, with write:organization.
	// For a repository it is that of its owner, with write:repository. Without a Scope it is that of an
	// administrator, with write:admin.
	Token string
	// Client makes the requests. nil means http.DefaultClient.
	Client *http.Client
}

// Server is the runners and the jobs of a scope, for a [ci.Router]. It is safe for concurrent use.
type Server struct {
	config  ServerConfig
	actions string // the path of the scope's API
	holder  string // whose token that API needs, in words

	roster roster
	queue  queue
}

// scopePattern has the characters that Gitea allows in names.
var scopePattern = regexp.MustCompile(`^[[:alnum:]][\w.-]*(/[\w.-]*[\w-][\w.-]*)?$`)

// invalid refuses a field of the configuration.
func invalid(field, format string, args ...any) error {
	return fmt.Errorf("%w: gitea: %w", provisioning.ErrInvalidConfig, &provisioning.SettingError{Field: field, Problem: fmt.Sprintf(format, args...)})
}

// NewServer returns a server. It makes no request. The error wraps [provisioning.ErrInvalidConfig].
func NewServer(config ServerConfig) (*Server, error) {
	u, err := url.Parse(config.URL)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.User != nil { // machines get the URL
		return nil, invalid("URL", "must begin with https:// or http:// and a host, without a user")
	}
	if config.Token = strings.TrimSpace(config.Token); config.Token == "" { // a token from a file ends in a newline
		return nil, invalid("Token", "is required")
	}
	config.URL, config.Client = strings.TrimSuffix(config.URL, "/"), cmp.Or(config.Client, http.DefaultClient)

	// People copy the address of a repository from their browser or from git.
	scope := strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(config.Scope), config.URL+"/"), "/")
	at := func(actions, holder string) *Server { return &Server{config: config, actions: actions, holder: holder} }
	switch {
	case config.Scope == "":
		return at("/api/v1/admin/actions", "an administrator, with write:admin, unless you set a scope"), nil
	case !scopePattern.MatchString(scope): // the error leaves it out, because an address may have a password
		return nil, invalid("Scope", "must be ORGANIZATION or OWNER/REPOSITORY")
	case strings.Contains(scope, "/"):
		return at("/api/v1/repos/"+strings.TrimSuffix(scope, ".git")+"/actions", "an owner of the repository, with write:repository"), nil
	}
	return at("/api/v1/orgs/"+scope+"/actions", "an owner of the organization, with write:organization"), nil
}

// Describe says that a runner takes a single job.
func (*Server) Describe() (jobsPerMachine int, singleUse bool) { return 1, true }

// Label takes NAME, NAME:host or NAME:docker://IMAGE, as the runner's own configuration does, and
// returns NAME. The rest says where the runner runs the jobs, and NAME alone means on the host. Gitea
// tells upper from lower case.
func (*Server) Label(typed string) (string, error) {
	name, place, hasPlace := strings.Cut(typed, ":")
	image, inDocker := strings.CutPrefix(place, "docker://")
	if name == "" || name != strings.TrimSpace(name) || hasPlace && place != "host" && (!inDocker || image == "") {
		return "", errors.New("gitea: a label is NAME, NAME:host or NAME:docker://IMAGE")
	}
	return name, nil
}

// Survey returns the runners and the queued jobs of the scope. Of a long queue it reads both ends and ten more pages.
// The next survey goes on from there, so a change in the middle shows some surveys later.
func (s *Server) Survey(ctx context.Context) (ci.Survey, error) {
	runners, err := s.surveyRunners(ctx)
	if err != nil {
		return ci.Survey{}, err
	}
	jobs, err := s.surveyJobs(ctx)
	if err != nil {
		return ci.Survey{}, err
	}
	survey := ci.Survey{Agents: map[string]agents.State{}, Labels: map[string][]string{}}
	for _, r := range runners {
		state := agents.Idle
		if r.Status == offline {
			state = agents.Offline
		}
		survey.Agents[r.Name] = max(survey.Agents[r.Name], state) // a name can be registered twice
		for _, label := range r.Labels {
			survey.Labels[r.Name] = append(survey.Labels[r.Name], label.Name)
		}
	}
	strangers := map[string]bool{}
	for _, j := range jobs {
		if j.Status == inProgress && j.Runner != "" { // the runner's own field "busy" is false until it reports on the job
			strangers[j.Runner] = strangers[j.Runner] || survey.Agents[j.Runner] == agents.Absent
			survey.Agents[j.Runner] = agents.Busy
		} else if j.Status == queued {
			survey.Waiting = append(survey.Waiting, ci.Job{ID: cmp.Or(j.Page, strconv.FormatInt(j.ID, 10)), Labels: j.Labels})
		}
	}
	s.roster.setStrangers(strangers)
	return survey, nil
}

// tokenPath returns the scope's registration token. Gitea creates one only if the scope has none.
const tokenPath = "/runners/registration-token"

// CheckToken finds out whether the token may register runners, which a survey does not show. It registers none.
// The error wraps [provisioning.ErrRejected] if Gitea refuses the token.
func (s *Server) CheckToken(ctx context.Context) error {
	return s.call(ctx, http.MethodPost, s.actions+tokenPath, nil, nil)
}

// Enroll registers an ephemeral runner, and returns the variables that the package comment lists.
func (s *Server) Enroll(ctx context.Context, name string, labels []string) (map[string]string, error) {
	var shared struct{ Token string }
	if err := s.call(ctx, http.MethodPost, s.actions+tokenPath, nil, &shared); err != nil {
		return nil, err
	}
	file := runnerFile{Address: s.config.URL, Ephemeral: true}
	var names []string
	for _, label := range labels {
		labelName, err := s.Label(label)
		if err != nil {
			return nil, err
		}
		names = append(names, labelName)
		if !strings.Contains(label, ":") {
			label += ":host"
		}
		file.Labels = append(file.Labels, label)
	}
	own, err := s.register(ctx, registration{name, shared.Token, names, true})
	if err != nil {
		return nil, err
	}
	file.UUID, file.Token = own.UUID, own.Token
	text, err := json.Marshal(file)
	if err != nil {
		return nil, fmt.Errorf("gitea: %w", err)
	}
	return map[string]string{"GITEA_INSTANCE_URL": file.Address, "GITEA_RUNNER_UUID": file.UUID, "GITEA_RUNNER_TOKEN": file.Token,
		"GITEA_RUNNER_JSON": string(text)}, nil
}

// credentials are those of a new runner.
type credentials struct {
	ID          json.Number // in quotes
	UUID, Token string
}

func (s *Server) register(ctx context.Context, r registration) (credentials, error) {
	var answer struct{ Runner credentials }
	err := s.call(ctx, http.MethodPost, registerPath, r, &answer)
	if err == nil && answer.Runner.Token == "" {
		err = errors.New("gitea: the answer to the registration has no token")
	}
	if id, unknown := answer.Runner.ID.Int64(); err != nil || unknown != nil {
		s.roster.doubt()
	} else {
		s.roster.add(runner{ID: id, Name: r.Name, Status: offline})
	}
	return answer.Runner, err
}

// runnerFile is the file .runner, in which the runner keeps its registration.
type runnerFile struct {
	Address   string   `json:"address"`
	UUID      string   `json:"uuid"`
	Token     string   `json:"token"`
	Labels    []string `json:"labels"`
	Ephemeral bool     `json:"ephemeral"`
}

// Drain returns [provisioning.ErrStillWorking] while the runner has a job. It cannot stop new jobs.
func (s *Server) Drain(ctx context.Context, name string) error {
	if registered, err := s.mayBeRegistered(ctx, name); !registered || err != nil {
		return err
	}
	jobs, err := s.runningJobs(ctx)
	if slices.ContainsFunc(jobs, func(j job) bool { return j.Runner == name }) {
		return provisioning.ErrStillWorking
	}
	return err
}

// Remove deletes all runners of the name. It returns [provisioning.ErrStillWorking] if one has a
// job, because Gitea would delete the runner and then refuse the job's result.
func (s *Server) Remove(ctx context.Context, name string) error {
	if !s.roster.standsForList() {
		if _, err := s.surveyRunners(ctx); err != nil {
			return err
		}
	}
	for _, id := range s.roster.idsOf(name) {
		if err := s.Drain(ctx, name); err != nil {
			return err
		}
		if err := s.call(ctx, http.MethodDelete, fmt.Sprint(s.actions, "/runners/", id), nil, nil); err != nil && !errors.Is(err, errNotFound) {
			return err
		}
		s.roster.forget(id)
	}
	return nil
}

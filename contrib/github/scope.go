// This file reads the address, the organization and the repositories as people type them.

package githubprovisioning

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// scope says where the runners are registered, and whose jobs count.
type scope struct {
	owner string
	isOrg bool     // otherwise the runners belong to the only repository
	repos []string // without the owner, in lower case, because GitHub ignores the case
}

var (
	ownerPattern = regexp.MustCompile(`^\w[\w-]*$`)
	repoPattern  = regexp.MustCompile(`^[\w.-]*[\w-][\w.-]*$`)
)

// invalid refuses a field of the configuration.
func invalid(field, format string, args ...any) error {
	return fmt.Errorf("%w: githubprovisioning: %w", provisioning.ErrInvalidConfig, &provisioning.SettingError{Field: field, Problem: fmt.Sprintf(format, args...)})
}

func newScope(organization string, repositories []string) (scope, error) {
	s := scope{owner: strings.TrimSpace(organization)}
	s.isOrg = s.owner != ""
	switch {
	case s.isOrg && !ownerPattern.MatchString(s.owner):
		return s, invalid("Organization", "must be a name such as acme, as in the address of its page")
	case len(repositories) == 0:
		return s, invalid("Repositories", "is empty; name each repository whose jobs count")
	case !s.isOrg && (len(repositories) > 1 || !strings.Contains(repositories[0], "/")):
		return s, invalid("Repositories", "must have exactly one entry, of the form OWNER/NAME, unless an organization is set")
	}
	for i, typed := range repositories {
		owner, name, hasOwner := strings.Cut(strings.TrimSpace(typed), "/")
		if !hasOwner {
			owner, name = s.owner, owner
		}
		s.owner, name = cmp.Or(s.owner, owner), strings.TrimSuffix(strings.ToLower(name), ".git")
		switch {
		case !ownerPattern.MatchString(owner) || !repoPattern.MatchString(name): // not its text, because a clone URL may have a token
			return s, invalid("Repositories", "must have one repository in entry %d, as NAME or OWNER/NAME", i+1)
		case !strings.EqualFold(owner, s.owner):
			return s, invalid("Repositories", "has %s/%s, which is not in the organization %s", owner, name, s.owner)
		case !slices.Contains(s.repos, name):
			s.repos = append(s.repos, name)
		}
	}
	return s, nil
}

func (s scope) has(owner, repo string) bool {
	return strings.EqualFold(owner, s.owner) && slices.Contains(s.repos, strings.ToLower(repo))
}

// apiURL returns the root of the REST API, with a final slash. It takes the address of the site or
// that of the API.
func apiURL(typed string) (*url.URL, error) {
	u, err := url.Parse(cmp.Or(strings.TrimSpace(typed), "https://github.com"))
	if err != nil || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, invalid("URL", "must be https:// and a host, such as https://github.example.com")
	}
	if u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
		return nil, invalid("URL", "must begin with https://, or the token would travel in the clear")
	}
	if path := strings.TrimSuffix(u.Path, "/"); path != "" && path != "/api/v3" {
		return nil, invalid("URL", "must not have the path %.64q; the organization and the repositories have their own settings", u.Path)
	}
	host := strings.ToLower(u.Host)
	switch site := strings.TrimPrefix(strings.TrimPrefix(host, "www."), "api."); {
	case site == "github.com", strings.HasSuffix(site, ".ghe.com"): // the second is Enterprise Cloud with data residency
		return &url.URL{Scheme: u.Scheme, Host: "api." + site, Path: "/"}, nil
	}
	return &url.URL{Scheme: u.Scheme, Host: host, Path: "/api/v3/"}, nil
}

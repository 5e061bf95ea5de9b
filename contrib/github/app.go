// This file gets the tokens of a GitHub App. The App signs a JSON Web Token (JWT) with its key, and
// trades it for a token of its installation, which lasts an hour.

package githubprovisioning

import (
	"context"
	"crypto/rsa"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/go-github/v94/github"
)

// renewBefore is how long before its end a token is replaced.
const renewBefore = 5 * time.Minute

var appIDPattern = regexp.MustCompile(`^[\w.]+$`)

// app is safe for concurrent use.
type app struct {
	id    string
	key   *rsa.PrivateKey
	scope scope

	turn      chan struct{} // a lock for the fields below, whose wait ends with a context
	current   string
	expiresAt time.Time
}

func newApp(id string, key []byte, scope scope) (*app, error) {
	a := &app{id: strings.TrimSpace(id), scope: scope, turn: make(chan struct{}, 1)}
	if !appIDPattern.MatchString(a.id) {
		return nil, invalid("AppID", "must be the App ID or the client ID from the settings of the App")
	}
	var err error
	if a.key, err = jwt.ParseRSAPrivateKeyFromPEM(key); err != nil {
		return nil, invalid("AppKey", "must be a private RSA key, as in the App's .pem file")
	}
	return a, nil
}

// token returns a token of the installation other than refused, which GitHub has not accepted.
func (a *app) token(ctx context.Context, api *github.Client, refused string) (string, error) {
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if a.current != refused && time.Until(a.expiresAt) > renewBefore {
		return a.current, nil
	}
	a.expiresAt = time.Time{}
	token, err := a.fetch(ctx, api)
	if err != nil {
		return "", err
	}
	a.current, a.expiresAt = token.GetToken(), token.GetExpiresAt().Time
	return a.current, nil
}

// fetch looks the installation up each time, because it gets a new ID if the App is installed again.
func (a *app) fetch(ctx context.Context, api *github.Client) (*github.InstallationToken, error) {
	signed, err := a.sign(time.Now())
	if err != nil {
		return nil, fmt.Errorf("cannot sign with the key of App %s: %w", a.id, err)
	}
	ctx = withHeaders(ctx, headers{token: signed})
	var installation *github.Installation
	if a.scope.isOrg {
		installation, _, err = api.Apps.GetOrganizationInstallation(ctx, a.scope.owner)
	} else {
		installation, _, err = api.Apps.GetRepositoryInstallation(ctx, a.scope.owner, a.scope.repos[0])
	}
	if err != nil {
		return nil, fmt.Errorf("cannot find the installation of App %s at %s: %w", a.id, a.scope.owner, err)
	}
	token, _, err := api.Apps.CreateInstallationToken(ctx, installation.GetID(), github.CreateInstallationTokenRequest{})
	if err == nil && token.GetToken() == "" {
		err = errors.New("the answer has none")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot get a token for App %s: %w", a.id, err)
	}
	return token, nil
}

// sign returns a JWT. GitHub accepts one that ends within ten minutes. Both times leave a margin
// for a clock that differs from GitHub's.
func (a *app) sign(now time.Time) (string, error) {
	var issuer any = a.id
	if number, err := strconv.ParseInt(a.id, 10, 64); err == nil { // an App ID
		issuer = number
	}
	claims := jwt.MapClaims{"iss": issuer, "iat": now.Add(-time.Minute).Unix(), "exp": now.Add(8 * time.Minute).Unix()}
	return jwt.NewWithClaims(jwt.SigningMethodRS256, claims).SignedString(a.key)
}

package gceprovisioning

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"cloud.google.com/go/auth"
	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func failure(status int, code, message string) gcetest.Failure {
	return gcetest.Failure{Status: status, Code: code, Message: message}
}

var (
	rateLimit     = failure(403, "rateLimitExceeded", "Quota exceeded for quota metric 'Queries'")
	backendError  = failure(503, "backendError", "Internal error. Please try again.")
	internalError = failure(503, "INTERNAL_ERROR", "Internal error. Please try again.")
	soldOut       = failure(503, "ZONE_RESOURCE_POOL_EXHAUSTED_WITH_DETAILS", "The zone does not have enough resources")
	noQuota       = failure(403, "QUOTA_EXCEEDED", "Quota 'CPUS' exceeded.")
)

func TestErrors(t *testing.T) {
	for _, c := range []struct {
		failure gcetest.Failure
		later   bool // in the operation
		class   provisioning.FailureClass
		cause   error
	}{
		{rateLimit, false, provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{failure(429, "tooManyRequests", "slow down"), false, provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{failure(403, "quotaExceeded", "Quota 'CPUS' exceeded."), false, provisioning.ClassRejected, provisioning.ErrQuota},
		{failure(403, "forbidden", "Required 'compute.instances.create' permission"), false, provisioning.ClassRejected, nil},
		{failure(403, "forbidden", "Permission denied on 'locations/mars1-a'"), false, provisioning.ClassRejected, provisioning.ErrInvalidSpec},
		{failure(409, "alreadyExists", "but it cannot be found"), false, provisioning.ClassAmbiguous, nil},
		{failure(499, "cancelled", "The operation was cancelled."), false, provisioning.ClassAmbiguous, nil},
		{backendError, false, provisioning.ClassAmbiguous, nil},
		{soldOut, true, provisioning.ClassRejected, provisioning.ErrCapacity},
		{failure(503, "RESOURCE_POOL_EXHAUSTED", "none left"), true, provisioning.ClassRejected, provisioning.ErrCapacity},
		{noQuota, true, provisioning.ClassRejected, provisioning.ErrQuota},
		{failure(400, "IP_SPACE_EXHAUSTED", "IP space is exhausted."), true, provisioning.ClassRejected, provisioning.ErrQuota},
		{failure(403, "RESOURCE_OPERATION_RATE_EXCEEDED", "Operation rate exceeded for resource"), true, provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{internalError, true, provisioning.ClassRejected, nil},
	} {
		inProject(t, func(t *testing.T, p *project) {
			if c.later {
				p.FailOperation(gcetest.Insert, c.failure, "")
			} else {
				p.Fail(gcetest.Insert, c.failure)
			}
			_, err := p.open(Config{}).CreateLease(t.Context(), first())
			require.ErrorContains(t, err, c.failure.Code+": "+c.failure.Message)
			providertest.Failed(t, err, c.class, c.cause)
			require.Equal(t, 1, p.Calls(gcetest.Insert))
			p.requireEmpty()
		})
	}
}

// revoked is a token endpoint that knows no key. It opens no connection.
type revoked struct{}

func (revoked) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusBadRequest, Header: http.Header{"Content-Type": {"application/json"}}, Request: r,
		Body: io.NopCloser(strings.NewReader(`{"error": "invalid_grant", "error_description": "Token has been revoked."}`))}, nil
}

// authTokens passes on the tokens and the errors of the SDK's newer library for credentials.
type authTokens struct{ provider auth.TokenProvider }

func (a authTokens) Token() (*oauth2.Token, error) {
	token, err := a.provider.Token(context.Background())
	if err != nil {
		return nil, err
	}
	return &oauth2.Token{AccessToken: token.Value}, nil
}

func TestMistakes(t *testing.T) {
	const tokenURL = "http://127.0.0.1/token"
	client := &http.Client{Transport: revoked{}}
	older := (&oauth2.Config{Endpoint: oauth2.Endpoint{TokenURL: tokenURL}}).
		TokenSource(context.WithValue(t.Context(), oauth2.HTTPClient, client), &oauth2.Token{RefreshToken: "old"})
	newer, err := auth.New3LOTokenProvider(&auth.Options3LO{
		ClientID: "id", ClientSecret: "secret", RefreshToken: "old", AuthURL: tokenURL, TokenURL: tokenURL, AuthStyle: auth.StyleInParams, Client: client})
	require.NoError(t, err)
	network := func(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
		in.NetworkInterfaces[0].Network = "global/networks/vcp"
	}

	for message, c := range map[string]struct {
		config           Config
		tokens           oauth2.TokenSource
		image, typ, zone string
		cause            provisioning.FailureCause
	}{
		"invalid authentication credentials": {tokens: oauth2.StaticTokenSource(&oauth2.Token{AccessToken: "mistyped"})},
		"Token has been revoked":             {tokens: older},
		"invalid_grant":                      {tokens: authTokens{newer}},
		"'projects/feet' was not found":      {config: Config{Project: "feet"}},
		"network resource cannot be found":   {config: Config{Instance: network}},
		"is too large":                       {config: Config{UserData: "#!" + strings.Repeat("x", 300_000)}},
		"image resource cannot be found":     {image: "global/images/agnet", cause: provisioning.InvalidSpec},
		"family/ubunut' was not found":       {image: "projects/ubuntu-os-cloud/global/images/family/ubunut", cause: provisioning.InvalidSpec},
		"does not exist in zone":             {typ: "e2-smal", cause: provisioning.InvalidSpec},
		"Unknown zone":                       {zone: "us-central1", cause: provisioning.InvalidSpec},
		"Quota 'INSTANCES' exceeded":         {cause: provisioning.QuotaReached},
		"does not have enough resources":     {zone: gcetest.OtherZone, cause: provisioning.OutOfCapacity},
	} {
		t.Run(message, func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				p.tokens, p.SoldOut, p.CreateTime = cmp.Or(c.tokens, p.tokens), gcetest.OtherZone, time.Second
				provider, group := p.open(c.config), group
				if c.cause == provisioning.QuotaReached {
					p.Quota = 1
					p.rent(provider, first())
				}
				group.Shape = provisioning.NodeShape{
					Image: cmp.Or(c.image, gcetest.Image), InstanceType: cmp.Or(c.typ, gcetest.MachineType), Zone: cmp.Or(c.zone, gcetest.Zone)}
				providertest.Mistake(t, provider, group, message, c.cause)
				require.Len(t, p.Instances(), p.Quota)
			})
		})
	}
}

// The slots move to the next zone, also if the refusal takes longer than a call may last.
func TestSoldOutZoneIsLeft(t *testing.T) {
	for _, takes := range []time.Duration{15 * time.Second, 150 * time.Second, 5 * time.Minute} {
		inProject(t, func(t *testing.T, p *project) {
			p.SoldOut, p.CreateTime = gcetest.Zone, takes
			group := group
			group.Capacity = provisioning.Capacity{Alternatives: []provisioning.Alternative{
				{Name: "near"}, {Name: "far", Rank: 1, Shape: provisioning.NodeShape{Zone: gcetest.OtherZone}}}}
			cluster := providertest.Start(t, provisioning.ControllerConfig{}, p.open(Config{}), group, 0)
			cluster.Up()
			require.Len(t, p.Instances(), group.Count)
			for _, id := range p.Instances() {
				require.True(t, strings.HasPrefix(id, gcetest.OtherZone+"/"), id)
			}
			require.Greater(t, p.Calls(gcetest.Insert), group.Count)
			cluster.Down()
			p.requireEmpty()
		})
	}
}

// cut starts a create and cancels it while its operation runs.
func cut(t *testing.T, provider *Provider) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := provider.CreateLease(ctx, first())
	providertest.Failed(t, err, provisioning.ClassAmbiguous, context.DeadlineExceeded)
}

func TestRetryLearnsWhyACutCreateFailed(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		p.FailOperation(gcetest.Insert, soldOut, "")
		cut(t, provider)
		_, err := provider.CreateLease(t.Context(), providertest.Again(first(), time.Second))
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil) // another create may still arrive
		require.ErrorContains(t, err, soldOut.Message)

		p.Fail(gcetest.ListOperations, backendError)
		p.Answer(gcetest.ListOperations, http.StatusOK, "{}")
		for range 2 {
			_, err = provider.CreateLease(t.Context(), providertest.Again(first(), DefaultSettle))
			providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
		}
		_, err = provider.CreateLease(t.Context(), providertest.Again(first(), DefaultSettle))
		providertest.Failed(t, err, provisioning.ClassRejected, provisioning.ErrCapacity)
		require.Equal(t, 1, p.Calls(gcetest.Insert))
	})
}

// A quota error keeps the attempt, so its failed operation must not answer the next create.
func TestRetryAfterAQuotaErrorInsertsAgain(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		p.FailOperation(gcetest.Insert, noQuota, "")
		cut(t, provider)
		p.rent(provider, providertest.Again(first(), time.Second))
		require.Equal(t, "RUNNING", p.only().Status)
		require.Equal(t, 2, p.Calls(gcetest.Insert))
	})
}

// A process that was restored from a backup does not know that it has sent a create.
func TestTakenNameIsAdopted(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		cut(t, provider)
		p.rent(provider, first())
		require.Equal(t, "RUNNING", p.only().Status)
	})
}

// A failed operation may leave its instance behind, which is billed.
func TestFailedInsertLeavesAnInstance(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		p.FailOperation(gcetest.Insert, soldOut, "STOPPING")
		_, err := provider.CreateLease(t.Context(), first())
		providertest.Failed(t, err, provisioning.ClassLeaseLost, provisioning.ErrCapacity)
		lease := provisioning.Effect{Kind: provisioning.CreateLease}.Failed(err).Lease
		require.NoError(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: first().Key, Lease: lease, CreatesSent: 1}))
		p.requireEmpty()

		req := first()
		req.Key.Attempt++
		p.FailOperation(gcetest.Insert, internalError, "RUNNING")
		p.rent(provider, req)
		require.Equal(t, 2, p.Calls(gcetest.Insert))
	})
}

// After an insert was accepted, the error of another request does not mean that it had no effect.
func TestErrorAfterInsert(t *testing.T) {
	denied := failure(403, "forbidden", "Required permission")
	for _, fault := range []func(*project){
		func(p *project) { p.Fail(gcetest.Wait, denied) },
		func(p *project) { p.Answer(gcetest.Wait, http.StatusOK, "{}") },
		func(p *project) { p.FailOperation(gcetest.Insert, soldOut, "STOPPING"); p.Fail(gcetest.Get, denied) },
	} {
		inProject(t, func(t *testing.T, p *project) {
			fault(p)
			_, err := p.open(Config{}).CreateLease(t.Context(), first())
			providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
			require.Len(t, p.Instances(), 1)
		})
	}
}

func TestWaitIsRepeatedWithPauses(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		p.overloaded = true
		p.Fail(gcetest.Wait, rateLimit)
		p.rent(p.open(Config{}), first())
		require.Equal(t, "RUNNING", p.only().Status)
		require.InDelta(t, int(p.CreateTime/waitGap), p.Calls(gcetest.Wait), 3)
	})
}

// An instance with the right name, but without our labels and metadata, is left alone.
func TestForeignInstance(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		destroy := p.rent(provider, first())
		p.Edit(string(destroy.Lease), unlabel)
		_, err := provider.CreateLease(t.Context(), first())
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
		require.ErrorContains(t, err, "neither its labels")
		destroy.Lease = ""
		require.ErrorContains(t, provider.DestroyLease(t.Context(), destroy), "neither its labels")
		require.Len(t, p.Instances(), 1)
	})
}

// A create in doubt must not keep a teardown from ending if its zone does not exist.
func TestNothingToAdoptInAnUnknownZone(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		req := providertest.Again(first(), DefaultSettle)
		req.AdoptOnly, req.Spec.Shape.Zone = true, "us-central1"
		_, err := p.open(Config{}).CreateLease(t.Context(), req)
		require.ErrorIs(t, err, provisioning.ErrNothingToAdopt)
	})
}

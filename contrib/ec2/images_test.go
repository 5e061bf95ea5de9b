package ec2provisioning

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func servedBy(t *testing.T, handler http.HandlerFunc) *Provider {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return (&region{url: server.URL}).open(t, Config{})
}

func TestANameWithoutAnOwnerIsNeverLookedUp(t *testing.T) {
	p := servedBy(t, func(http.ResponseWriter, *http.Request) { t.Error("EC2 was called") })
	for _, reference := range []string{"", "debian-12-*", "ubuntu/images/*", "/debian", "*/debian", "self,/debian", "self/", "aws-marketplace/debian", "99720109477/ubuntu", "resolve:ssm:"} {
		_, err := p.ResolveImage(t.Context(), reference)
		assert.ErrorIs(t, err, provisioning.ErrInvalidSpec, reference)
	}
	id, err := p.ResolveImage(t.Context(), "ami-1")
	require.NoError(t, err)
	assert.Equal(t, "ami-1", id)
}

func TestTheNewestImageWins(t *testing.T) {
	p := servedBy(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `<DescribeImagesResponse><imagesSet>
			<item><imageId>ami-1</imageId><creationDate>2026-02-01T00:00:00.000Z</creationDate></item>
			<item><imageId>ami-2</imageId><creationDate>2026-02-01T00:00:00.000Z</creationDate></item>
			<item><imageId>ami-3</imageId><creationDate>2025-12-01T00:00:00.000Z</creationDate></item>
			</imagesSet></DescribeImagesResponse>`)
	})
	id, err := p.ResolveImage(t.Context(), "self/ci-*")
	require.NoError(t, err)
	assert.Equal(t, "ami-2", id)
}

func TestAnOutageIsNoMissingImage(t *testing.T) {
	for status, body := range map[int]string{503: "", 200: "{}", 400: `{"__type": "ThrottlingException"}`} {
		p := servedBy(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) })
		for _, reference := range []string{"self/ci-*", "resolve:ssm:/ci"} {
			_, err := p.ResolveImage(t.Context(), reference)
			assert.Error(t, err)
			assert.NotErrorIs(t, err, provisioning.ErrInvalidSpec)
		}
	}
}

func TestBadCredentialsAreNoFaultOfTheTemplate(t *testing.T) {
	for code, isRejected := range map[string]bool{"UnauthorizedOperation": true, "RequestExpired": false, "AuthFailure": false} {
		p := servedBy(t, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<Response><Errors><Error><Code>"+code+"</Code></Error></Errors></Response>", http.StatusBadRequest)
		})
		p.config.LaunchTemplate = "mpi"
		err := p.CheckLaunchTemplate(t.Context())
		assert.ErrorContains(t, err, code)
		assert.Equal(t, isRejected, errors.Is(err, provisioning.ErrRejected), code)
	}
}

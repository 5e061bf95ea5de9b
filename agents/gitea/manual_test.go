package gitea_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

func TestTheManualsServiceRentsForAJob(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.DiscardHandler))
	t.Setenv("GITEA_URL", serveQueue(t, "/api/v1/orgs/acme/actions", `["large"]`))
	t.Setenv("GITEA_TOKEN", "t")
	t.Setenv("WEBHOOK_SECRET", "s")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	rented := make(chan string, 10)
	cloud := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease {
			rented <- c.Spec.Shape.InstanceType
			stop()
		}
		return c.Outcome
	}})
	backend, err := phonehome.New(fakebackend.Lister{Backend: cloud}, phonehome.Config{URL: "https://service.invalid/home", Secret: []byte(strings.Repeat("s", 32))})
	require.NoError(t, err)
	require.NoError(t, scaleGitea(ctx, service.Server{Addr: "127.0.0.1:0"}, backend, new(fakebackend.Store), "v1"))
	require.Equal(t, "m7i.4xlarge", <-rented)
}

package fleet

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

type hangingResolver struct{ imageChecker }

func (hangingResolver) ResolveImage(ctx context.Context, _ string) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

func TestLookUpsThatHangLeaveTimeToStart(t *testing.T) {
	text := "run: lab\nhome: {url: 'https://fleet.invalid'}\nproviders: {eu: {ec2: {region: eu-west-1}}}\ngroups:\n"
	for _, name := range "abcde" {
		text += fmt.Sprintf("  %c: {count: 1, command: [a], shape: {image: self/%[1]c, instanceType: t3.micro}}\n", name)
	}
	file, err := config.Parse([]byte(text), fleettest.File)
	require.NoError(t, err)
	f := emptyFleet(file, nil)
	f.images["eu"] = hangingResolver{}
	known := f.imageKey(file.Groups[0].Offers()[0])
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), assembleTimeout)
		defer cancel()
		pinned := f.resolveImages(ctx, nil, PinnedImages{known: {ID: "ami-1"}})
		assert.NoError(t, ctx.Err())
		assert.Equal(t, "ami-1", pinned[known].ID)
		assert.ErrorIs(t, pinned.Missing(), ErrUnresolved)
	})
}

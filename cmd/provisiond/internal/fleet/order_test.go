package fleet

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/fakebackend"
)

func TestTheKeyAfterOrdersTheRollouts(t *testing.T) {
	const text = `run: lab
home: {url: "https://127.0.0.1:8443"}
providers: {here: {local: {}}}
groups:
  api: {count: 2, command: [serve], shape: {image: IMAGE}}
  web: {count: 2, command: [serve], shape: {image: IMAGE}, after: [api]}
`
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
		go cloud.Run(t.Context())
		fleetWith := func(image string) *Fleet {
			file, err := config.Parse([]byte(strings.ReplaceAll(text, "IMAGE", image)), "/etc/p.yaml")
			require.NoError(t, err)
			return &Fleet{File: file, Backends: provisioning.ByProvider{"here": fakebackend.Checker{Backend: cloud}}}
		}
		c, err := provisioning.NewController(fleetWith("v1").ControllerConfig(new(fakebackend.Store)))
		require.NoError(t, err)
		defer c.Close(context.Background())
		go c.Run(t.Context())
		deploy := func(image string) {
			shape := fleetWith(image).Shape("lab")
			shape.Generation = c.Shape().Generation + 1
			require.NoError(t, c.UpdateDesired(t.Context(), shape))
		}
		deploy("v1")
		time.Sleep(5 * time.Minute)

		deploy("v2")
		time.Sleep(90 * time.Second)
		web := c.Driver().StatusOf("web")
		require.EqualValues(t, "api", web.Awaits)
		require.Zero(t, web.Ready, "no machine has the new image")
		require.Equal(t, 2, web.Billed)
		time.Sleep(15 * time.Minute)
		require.Equal(t, 2, c.Driver().StatusOf("web").Ready)
	})
}

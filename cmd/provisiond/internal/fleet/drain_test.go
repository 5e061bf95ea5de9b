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

// The program of a fixed group answers each drain that it still works, and needs two hours.
func TestAReloadLetsAFixedGroupFinish(t *testing.T) {
	const group = "render: {count: 1, command: [render], drainTimeout: 3h}"
	for edited, plan := range map[string]string{
		strings.Replace(group, "[render]", "[render, --new]", 1): "",
		strings.Replace(group, "3h", "4h, shape: {image: b}", 1): "render: drainTimeout changes from 3h0m0s to 4h0m0s.",
		"render: {count: 1, command: [render, --new]}":           "render: drainTimeout stays 3h0m0s",
		"renamed: {count: 1, command: [render]}":                 "render leaves.",
		"":                                                       "render leaves.",
	} {
		parse := func(group string) *config.File {
			file, err := config.Parse([]byte(`run: lab
home: {url: "https://127.0.0.1:8443"}
providers: {here: {local: {}}}
groups: {`+strings.Replace(group, "count:", "inPlace: false, count:", 1)+"}\n"), "/etc/p.yaml")
			require.NoError(t, err)
			return file
		}
		first, next := parse(group), parse(edited)
		require.Contains(t, Describe(first, &Candidate{Fleet: &Fleet{File: next}, Past: new(Past)}), plan)
		synctest.Test(t, func(t *testing.T) {
			cloud, store := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), new(fakebackend.Store)
			go cloud.Run(t.Context())
			serve := func(file *config.File) *provisioning.Controller {
				f := &Fleet{File: file, Backends: provisioning.ByProvider{"here": fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: cloud}}}}
				c, err := provisioning.NewController(f.ControllerConfig(store))
				require.NoError(t, err)
				require.NoError(t, c.UpdateDesired(t.Context(), f.Shape("lab")))
				go c.Run(t.Context())
				return c
			}
			c := serve(first)
			time.Sleep(5 * time.Minute)
			key := c.Billed()[0].Key
			job, err := cloud.StartJob(key, 2*time.Hour)
			require.NoError(t, err)
			_, err = c.Close(t.Context())
			require.NoError(t, err)

			defer serve(next).Close(context.Background())
			<-job.Done()
			require.Equal(t, fakebackend.JobFinished, job.State(), edited)
			time.Sleep(5 * time.Minute)
			require.Zero(t, cloud.LiveKey(key), "the machine was drained")
		})
	}
}

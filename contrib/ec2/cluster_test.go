// This file runs clusters in virtual time, under the rate limits of EC2.

package ec2provisioning

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// wireURL is for a [providertest.Wire], which connects to nothing.
const wireURL = "http://127.0.0.1:1"

func wired(t *testing.T, server http.Handler, config Config) *Provider {
	config.HTTPClient = &http.Client{Transport: &providertest.Wire{Handler: server}}
	return (&region{url: wireURL}).open(t, config)
}

// virtual runs a subtest in virtual time.
func virtual(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// refusing refuses each call in which a parameter has a value.
func refusing(s *ec2test.Server, parameter, value, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.PostFormValue(parameter) == value {
			s.Refuse(r.PostFormValue("Action"), code)
		}
		s.ServeHTTP(w, r)
	}
}

// The reference times are those of a client that names one machine in each request.
func TestPace(t *testing.T) {
	for count, boot := range map[int]time.Duration{10: 40 * time.Second, 100: 40 * time.Second, 300: 2 * time.Minute, 1000: 40 * time.Second} {
		if count > 100 && testing.Short() {
			continue
		}
		virtual(t, fmt.Sprint(count), func(t *testing.T) {
			s, g := ec2test.New(), group
			g.Count = count
			c := providertest.Start(t, provisioning.ControllerConfig{}, wired(t, s, Config{Lifetime: 24 * time.Hour, FixedLifetime: true}), g, boot)
			providertest.Within(t, "up", c.Up(), time.Duration(count-5)*time.Second/2+boot, 1.25)
			time.Sleep(time.Hour)
			providertest.Within(t, "down", c.Down(), max(time.Second, time.Duration(count-100)*time.Second/5), 1.25)
			require.Empty(t, s.Billed())
		})
	}
}

func TestSoldOutZone(t *testing.T) {
	for _, code := range []string{"InsufficientInstanceCapacity", "UnfulfillableCapacity", "ReservationCapacityExceeded"} {
		virtual(t, code, func(t *testing.T) {
			s, g := ec2test.New(), group
			g.Count = 20
			p := wired(t, refusing(s, "SubnetId", "subnet-1", code), Config{Launch: func(req provisioning.CreateLeaseRequest) url.Values {
				return url.Values{"SubnetId": {fmt.Sprint("subnet-", req.SlotAttempt)}}
			}})
			require.Less(t, providertest.Start(t, provisioning.ControllerConfig{}, p, g, 0).Up(), 90*time.Second)
			require.Equal(t, "subnet-2", s.Billed()[0].Form.Get("SubnetId"))
		})
	}
}

func TestThrottledPageIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := ec2test.New()
		s.Page = 1
		p := wired(t, s, Config{})
		providertest.Start(t, provisioning.ControllerConfig{}, p, group, 0).Up()
		var found []instance
		require.NoError(t, p.pages(t.Context(), "DescribeInstances", filter("tag:"+tagKey, "*"), func(page *answer) {
			found = append(found, page.Found...)
			s.Refuse("DescribeInstances", "RequestLimitExceeded")
		}))
		require.Len(t, found, group.Count)
	})
}

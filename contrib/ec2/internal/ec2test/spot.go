// This file interrupts spot instances.

package ec2test

import (
	"cmp"
	"net/url"
	"time"
)

// Interrupt marks the request of a spot instance. The instance ends two minutes later.
func (s *Server) Interrupt(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.instances {
		if i.ID == id {
			i.marked = time.Now()
		}
	}
}

func (i *Instance) spotStatus() string {
	switch {
	case !i.ended.IsZero():
		return "instance-terminated-no-capacity"
	case !i.marked.IsZero():
		return "marked-for-termination"
	}
	return "fulfilled"
}

// describeSpot lists spot requests:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_DescribeSpotInstanceRequests.html
func (s *Server) describeSpot(form url.Values) (any, *fault) {
	type request struct {
		Instance  string    `xml:"instanceId"`
		Code      string    `xml:"status>code"`
		UpdatedAt time.Time `xml:"status>updateTime"`
	}
	var answer struct {
		XMLName  struct{}  `xml:"DescribeSpotInstanceRequestsResponse"`
		Requests []request `xml:"spotInstanceRequestSet>item"`
	}
	for _, i := range s.instances {
		if i.Form.Get("InstanceMarketOptions.MarketType") == "spot" && i.matches(form) {
			answer.Requests = append(answer.Requests, request{i.ID, i.spotStatus(), cmp.Or(i.ended, i.marked, i.Launched)})
		}
	}
	return answer, nil
}

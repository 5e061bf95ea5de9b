// This file limits the rate of calls.

package ec2test

import "time"

// bucket is a token bucket that begins full.
type bucket struct {
	size, perSecond float64
	used            float64
	usedAt          time.Time
}

// newBuckets returns the default limits of each action:
// https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-throttling.html
func newBuckets() map[string]*bucket {
	return map[string]*bucket{
		"RunInstances":                 {size: 5, perSecond: 2},
		"TerminateInstances":           {size: 100, perSecond: 5},
		"StartInstances":               {size: 5, perSecond: 2}, // assumed to be as tight as RunInstances
		"StopInstances":                {size: 5, perSecond: 2}, // likewise
		"DescribeInstances":            {size: 100, perSecond: 20},
		"DescribeImages":               {size: 100, perSecond: 20},
		"DescribeSpotInstanceRequests": {size: 100, perSecond: 20},
	}
}

// take takes a token and reports whether there was one.
func (b *bucket) take() bool {
	b.used, b.usedAt = max(0, b.used-b.perSecond*time.Since(b.usedAt).Seconds()), time.Now()
	if b.used+1 > b.size {
		return false
	}
	b.used++
	return true
}

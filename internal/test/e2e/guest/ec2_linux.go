// This file has as much of EC2 as an example needs. Its instances are guests.

package guest

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// EC2 serves the API of EC2. Set T.
type EC2 struct {
	T      *testing.T
	Mirror string // see [BootWithMirror]; it may be empty
	// Publish returns the public address of a new machine. If it is nil, machines have none.
	Publish func(*Machine) string

	mu        sync.Mutex
	instances []Instance
}

// Instance is a machine of [EC2].
type Instance struct {
	*Machine
	ID, State string
	UserData  []byte

	token, public string
	tags          string // as XML
	launchedAt    time.Time
}

// All returns each instance that was ever rented.
func (c *EC2) All() []Instance {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.instances)
}

func (c *EC2) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for at, i := range c.instances {
		if i.IsOff() { // the provider asks for that, except in a quorum
			c.instances[at].State = "terminated"
		}
	}
	action, answer := r.FormValue("Action"), ""
	switch action {
	case "DescribeImages":
		answer = "<imagesSet><item><rootDeviceType>ebs</rootDeviceType><rootDeviceName>/dev/xvda</rootDeviceName></item></imagesSet>"
	case "RunInstances":
		made, err := c.launch(r)
		if !assert.NoError(c.T, err) {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		answer = made.xml()
	case "DescribeInstances":
		for _, i := range c.instances {
			if i.isAskedFor(r) {
				answer += "<item>" + i.xml() + "</item>"
			}
		}
		answer = "<reservationSet>" + answer + "</reservationSet>"
	case "TerminateInstances":
		for at, i := range c.instances {
			if i.isAskedFor(r) {
				i.Destroy()
				c.instances[at].State = "terminated"
			}
		}
	case "DescribeSecurityGroups":
		answer = "<securityGroupInfo><item><ipPermissions><item><ipProtocol>-1</ipProtocol>" +
			"<ipRanges><item><cidrIp>0.0.0.0/0</cidrIp></item></ipRanges></item></ipPermissions></item></securityGroupInfo>"
	case "DescribeSpotInstanceRequests":
	default:
		c.T.Errorf("unexpected action %q", action)
	}
	fmt.Fprintf(w, "<%[1]sResponse>%[2]s</%[1]sResponse>", action, answer)
}

func (c *EC2) launch(r *http.Request) (made Instance, err error) {
	made = Instance{ID: fmt.Sprint("i-", len(c.instances)+1), token: r.FormValue("ClientToken"), State: "running", launchedAt: time.Now()}
	if at := slices.IndexFunc(c.instances, func(i Instance) bool { return i.token == made.token }); at >= 0 {
		return c.instances[at], nil
	}
	for name := range r.Form {
		if tag, isKey := strings.CutSuffix(name, ".Key"); isKey {
			made.tags += fmt.Sprintf("<item><key>%s</key><value>%s</value></item>", r.FormValue(name), r.FormValue(tag+".Value"))
		}
	}
	if made.UserData, err = base64.StdEncoding.DecodeString(r.FormValue("UserData")); err != nil {
		return made, err
	}
	if made.Machine, err = BootWithMirror(c.T, string(made.UserData), c.Mirror); err != nil {
		return made, err
	}
	if c.Publish != nil {
		made.public = c.Publish(made.Machine)
	}
	c.instances = append(c.instances, made)
	return made, nil
}

// isAskedFor knows an ID, and a filter for a token or for the start of a tag.
func (i Instance) isAskedFor(r *http.Request) bool {
	if id := r.FormValue("InstanceId.1"); id != "" {
		return id == i.ID
	}
	value := r.FormValue("Filter.1.Value.1")
	return value == i.token || strings.Contains(i.tags, "<value>"+strings.TrimSuffix(value, "*"))
}

func (i Instance) xml() string {
	return fmt.Sprintf("<instancesSet><item><instanceId>%s</instanceId><instanceState><name>%s</name></instanceState>"+
		"<ipAddress>%s</ipAddress><privateIpAddress>%s</privateIpAddress><launchTime>%s</launchTime><tagSet>%s</tagSet></item></instancesSet>",
		i.ID, i.State, i.public, i.Address, i.launchedAt.Format(time.RFC3339), i.tags)
}

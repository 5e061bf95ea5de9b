//go:build proof

// This file has as much of EC2 as an example needs. Its instances are guests.

package firstjob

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

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

type ec2 struct {
	t      *testing.T
	mirror string

	mu        sync.Mutex
	instances []instance
}

type instance struct {
	*guest.Machine
	id, token, state string
	tags             string // as XML
	userData         []byte
	launchedAt       time.Time
}

// startEC2 points the programs of the test at a new EC2.
func startEC2(t *testing.T) *ec2 {
	cloud := &ec2{t: t, mirror: serveMirror(t)}
	t.Setenv("AWS_ENDPOINT_URL_EC2", serve(t, cloud))
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	return cloud
}

// all returns each instance that was ever rented.
func (c *ec2) all() []instance {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.instances)
}

func (c *ec2) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	action, answer := r.FormValue("Action"), ""
	switch action {
	case "DescribeImages":
		answer = "<imagesSet><item><rootDeviceType>ebs</rootDeviceType><rootDeviceName>/dev/xvda</rootDeviceName></item></imagesSet>"
	case "RunInstances":
		made, err := c.launch(r)
		if !assert.NoError(c.t, err) {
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
				c.instances[at].state = "terminated"
			}
		}
	case "DescribeSpotInstanceRequests":
	default:
		c.t.Errorf("unexpected action %q", action)
	}
	fmt.Fprintf(w, "<%[1]sResponse>%[2]s</%[1]sResponse>", action, answer)
}

func (c *ec2) launch(r *http.Request) (made instance, err error) {
	made = instance{id: fmt.Sprint("i-", len(c.instances)+1), token: r.FormValue("ClientToken"), state: "running", launchedAt: time.Now()}
	if at := slices.IndexFunc(c.instances, func(i instance) bool { return i.token == made.token }); at >= 0 {
		return c.instances[at], nil
	}
	for name := range r.Form {
		if tag, isKey := strings.CutSuffix(name, ".Key"); isKey {
			made.tags += fmt.Sprintf("<item><key>%s</key><value>%s</value></item>", r.FormValue(name), r.FormValue(tag+".Value"))
		}
	}
	if made.userData, err = base64.StdEncoding.DecodeString(r.FormValue("UserData")); err != nil {
		return made, err
	}
	if made.Machine, err = guest.BootWithMirror(c.t, string(made.userData), c.mirror); err != nil {
		return made, err
	}
	c.instances = append(c.instances, made)
	return made, nil
}

// isAskedFor knows an ID, and a filter for a token or for the start of a tag.
func (i instance) isAskedFor(r *http.Request) bool {
	if id := r.FormValue("InstanceId.1"); id != "" {
		return id == i.id
	}
	value := r.FormValue("Filter.1.Value.1")
	return value == i.token || strings.Contains(i.tags, "<value>"+strings.TrimSuffix(value, "*"))
}

func (i instance) xml() string {
	return fmt.Sprintf("<instancesSet><item><instanceId>%s</instanceId><instanceState><name>%s</name></instanceState>"+
		"<privateIpAddress>%s</privateIpAddress><launchTime>%s</launchTime><tagSet>%s</tagSet></item></instancesSet>",
		i.id, i.state, i.Address, i.launchedAt.Format(time.RFC3339), i.tags)
}

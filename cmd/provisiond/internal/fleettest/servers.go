// This file has fake providers and job systems.

package fleettest

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// FreeAddress returns a port of a host on which nothing listens.
func FreeAddress(t *testing.T, host string) string {
	l, err := net.Listen("tcp", host+":0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

// AnswerAsEmptyAccount plays EC2, Hetzner, Gitea and GitHub, with every image, and without any machine, runner or job.
func AnswerAsEmptyAccount(w http.ResponseWriter, r *http.Request) {
	switch action := r.FormValue("Action"); {
	case action == "DescribeImages":
		fmt.Fprint(w, "<DescribeImagesResponse><imagesSet><item><imageId>ami-0a1b2c3d</imageId></item></imagesSet></DescribeImagesResponse>")
	case action == "DescribeLaunchTemplateVersions":
		fmt.Fprintf(w, "<%sResponse><launchTemplateVersionSet><item/></launchTemplateVersionSet></%[1]sResponse>", action)
	case action == "DescribeSecurityGroups": // a group that admits SSH, as the manual asks for
		fmt.Fprintf(w, "<%sResponse><securityGroupInfo><item><ipPermissions><item><ipProtocol>tcp</ipProtocol>"+
			"<fromPort>22</fromPort><toPort>22</toPort><ipRanges><item><cidrIp>0.0.0.0/0</cidrIp></item></ipRanges>"+
			"</item></ipPermissions></item></securityGroupInfo></%[1]sResponse>", action)
	case r.Header.Get("X-Amz-Target") == "AmazonSSM.GetParameter":
		fmt.Fprint(w, `{"Parameter": {"Value": "ami-0a1b2c3d"}}`)
	case action != "":
		fmt.Fprintf(w, "<%sResponse/>", action)
	case strings.HasSuffix(r.URL.Path, "/installation"):
		fmt.Fprint(w, `{"id": 1}`)
	case strings.HasSuffix(r.URL.Path, "/access_tokens"):
		fmt.Fprint(w, `{"token": "test", "expires_at": "2999-01-01T00:00:00Z"}`)
	default:
		fmt.Fprint(w, `{"total_count": 0, "servers": [], "runners": [], "jobs": [], "workflow_runs": [], "meta": {"pagination": {}}}`)
	}
}

// UseEC2 points the provider at a region that has the image ami-0a1b2c3d, and does not answer for ami-0e0e0e0e.
func UseEC2(t *testing.T) {
	region := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("ImageId.1") {
		case "", "ami-0a1b2c3d":
			AnswerAsEmptyAccount(w, r)
		case "ami-0e0e0e0e":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			http.Error(w, "<Response><Errors><Error><Code>InvalidAMIID.NotFound</Code></Error></Errors></Response>", http.StatusBadRequest)
		}
	}))
	t.Cleanup(region.Close)
	for name, value := range map[string]string{"AWS_ENDPOINT_URL_EC2": region.URL, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_PROFILE": ""} {
		t.Setenv(name, value)
	}
}

// AWSAt returns the variables that send all calls for AWS to a test server.
func AWSAt(url string) []string {
	return []string{"AWS_ENDPOINT_URL_EC2=" + url, "AWS_ENDPOINT_URL_SSM=" + url, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
}

// ImageAccount is an EC2 in which every name matches the AMI ami-REGION-VERSION. Its machines stay pending, so
// they need no drain.
type ImageAccount struct {
	mu      sync.Mutex
	version int               // 0 makes look-ups by name fail
	rented  int               // how many creates it has had
	running map[string]string // images by the ID of their machine
}

// NewImageAccount returns an account whose images have version 1.
func NewImageAccount() *ImageAccount {
	return &ImageAccount{version: 1, running: make(map[string]string)}
}

var signedRegion = regexp.MustCompile(`/([\w-]+)/ec2/`)

func (a *ImageAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	const instance = "<instancesSet><item><instanceId>%s</instanceId><instanceState><name>pending</name></instanceState></item></instancesSet>"
	action, id, content := r.FormValue("Action"), r.FormValue("InstanceId.1"), ""
	if r.FormValue("Filter.1.Name") == "client-token" { // a kill has interrupted the create
		id = "i-" + r.FormValue("Filter.1.Value.1")
	}
	switch {
	case r.Form.Has("Owner.1") && a.version == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case action == "DescribeImages" && r.FormValue("Filter.1.Value.1") != "misspelled":
		content = fmt.Sprintf("<imagesSet><item><imageId>ami-%s-%d</imageId></item></imagesSet>", signedRegion.FindStringSubmatch(r.Header.Get("Authorization"))[1], a.version)
	case action == "RunInstances":
		if id = "i-" + r.FormValue("ClientToken"); a.running[id] == "" {
			a.rented++
		}
		a.running[id], content = r.FormValue("ImageId"), fmt.Sprintf(instance, id)
	case action == "DescribeInstances" && a.running[id] != "":
		content = fmt.Sprintf("<reservationSet><item>"+instance+"</item></reservationSet>", id)
	case action == "TerminateInstances":
		delete(a.running, id)
	}
	fmt.Fprintf(w, "<%sResponse>%s</%[1]sResponse>", action, content)
}

// Publish sets the version that look-ups find from now on.
func (a *ImageAccount) Publish(version int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.version = version
}

// Machines returns how many creates the account has had, and the images of the machines that run, in order.
func (a *ImageAccount) Machines() (rented int, images []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rented, slices.Sorted(maps.Values(a.running))
}

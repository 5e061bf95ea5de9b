// This file has the story of provisiond on moto, an emulator of AWS. Its instances never boot.

package jobsystems

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// startMoto returns the URL of an EC2 that takes one request at a time, because moto has no locks.
func startMoto(t *testing.T) string {
	write(t, "amis.json", `[{"ami_id": "ami-1", "name": "test", "owner_id": "123456789012", "root_device_type": "ebs", "root_device_name": "/dev/sda1"}]`)
	start(t, "moto", []string{"MOTO_AMIS_PATH=" + path("amis.json"), "MOTO_ENABLE_AMI_VALIDATION=1"}, "moto_server", "-H", "127.0.0.1", "-p", "5000")
	const address = "http://127.0.0.1:5000"
	await(t, "moto answers", func() bool { _, err := describeInstances(address, "running"); return err == nil })
	var one sync.Mutex
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(address)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		one.Lock()
		defer one.Unlock()
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

var instanceID = regexp.MustCompile(`<instanceId>(i-\w+)</instanceId>`)

// callEC2 returns the answer to a query. moto takes the service and the region from the header.
func callEC2(address, query string) ([]byte, error) {
	req := must(http.NewRequest("POST", address, strings.NewReader(query+"&Version=2016-11-15")))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=id/20260101/eu-west-1/ec2/aws4_request, SignedHeaders=host, Signature=0")
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	return io.ReadAll(answer.Body)
}

// describeInstances returns the IDs of the instances in a state.
func describeInstances(address, state string) (ids []string, err error) {
	text, err := callEC2(address, "Action=DescribeInstances&Filter.1.Name=instance-state-name&Filter.1.Value.1="+state)
	for _, found := range instanceID.FindAllSubmatch(text, -1) {
		ids = append(ids, string(found[1]))
	}
	return slices.Compact(ids), err
}

func TestProvisiondRentsFromMoto(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
		t.Setenv("AWS_ACCESS_KEY_ID", "test")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
		address := startMoto(t)
		t.Setenv("AWS_ENDPOINT_URL", address)
		instances := func(state string) []string { return must(describeInstances(address, state)) }
		d := &daemon{t: t, name: "farm"}
		writeFile := func(region string) {
			d.write("run: farm", homeKey, "providers: {aws: {ec2: {region: "+region+", launchTemplate: encrypted}}}",
				"groups: {worker: {count: 2, command: [sleep, infinity], shape: {image: self/tes*, instanceType: t3.micro}}}")
		}

		writeFile("eu-west-1")
		early := d.start("check")
		assert.Equal(t, 1, early.wait())
		assert.Contains(t, early.output(), "FAIL  the launch template encrypted")
		const disk = "&LaunchTemplateData.BlockDeviceMapping.1."
		must(callEC2(address, "Action=CreateLaunchTemplate&LaunchTemplateName=encrypted"+disk+"DeviceName=/dev/sda1"+disk+"Ebs.VolumeSize=30"+disk+"Ebs.Encrypted=true"))
		d.do("check")
		d.run()
		// The teardown must not interrupt a create, because moto cannot find a machine by its token.
		d.awaitStatus(`(\nworker-\d .*(?i:boot).*){2}`)
		rented := instances("running")
		require.Len(t, rented, 2)
		assert.Equal(t, 2, strings.Count(string(must(callEC2(address, "Action=DescribeVolumes"))), "<encrypted>true<"))

		writeFile("eu-west-2") // that would leave them billed
		refused := d.start("reload")
		assert.Equal(t, 1, refused.wait())
		assert.Contains(t, refused.output(), "eu-west-1")

		d.tearDown(func(*process) {})
		assert.Empty(t, instances("running"))
		assert.ElementsMatch(t, rented, instances("terminated"))
	})
}

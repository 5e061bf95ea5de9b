//go:build moto

// This file tests against moto, an emulator of AWS. Its machines have made-up addresses,
// so nothing may connect to them.

package ec2provisioning

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// moto is a running moto_server. As a handler it adds what moto lacks: a repeated
// ClientToken, and the filter client-token.
type moto struct {
	t           *testing.T
	bare, layer string // URLs without and with the handler

	mu      sync.Mutex        // moto has no locks
	answers map[string]string // to the first create, by token
}

func startMoto(t *testing.T) *moto {
	cmd := exec.CommandContext(t.Context(), "moto_server", "-H", "127.0.0.1", "-p", "0")
	cmd.Env = append(os.Environ(), "MOTO_AMIS_PATH=testdata/amis.json", "MOTO_ENABLE_AMI_VALIDATION=1", "MOTO_EC2_ENABLE_INSTANCE_TYPE_VALIDATION=1")
	log, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start(), "install moto: micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH")
	t.Cleanup(func() { cmd.Wait() }) // it was killed
	m, said := &moto{t: t, answers: map[string]string{}}, ""
	for lines := bufio.NewScanner(log); m.bare == "" && lines.Scan(); said += lines.Text() + "\n" {
		m.bare = regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(lines.Text())
	}
	require.NotEmpty(t, m.bare, "moto does not start: %s", said)
	go io.Copy(io.Discard, log)
	layer := httptest.NewServer(m)
	t.Cleanup(layer.Close)
	m.layer = layer.URL
	m.billed("*") // the first call takes seconds
	return m
}

// post sends a request. moto takes the service and the region from its header.
func (m *moto) post(path, service, body string) (int, string) {
	req := httptest.NewRequest(http.MethodPost, m.bare+path, strings.NewReader(body))
	req.RequestURI = ""
	if service != "" {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=id/20260101/eu-central-1/"+service+"/aws4_request, SignedHeaders=host, Signature=0")
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return http.StatusBadGateway, err.Error()
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	assert.NoError(m.t, err)
	return answer.StatusCode, string(text)
}

// call makes a call that must succeed.
func (m *moto) call(service, query string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	status, text := m.post("/", service, query+"&Version="+map[string]string{"ec2": "2016-11-15", "iam": "2010-05-08"}[service])
	assert.Equal(m.t, http.StatusOK, status, text)
	return text
}

func elements(text, name string) (all []string) {
	for _, m := range regexp.MustCompile("<"+name+">([^<]*)<").FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

const billedWithToken = "Action=DescribeInstances&MaxResults=1000&Filter.1.Name=tag:token&Filter.1.Value.1=%s" +
	"&Filter.2.Name=instance-state-name&Filter.2.Value.1=running&Filter.2.Value.2=stopped"

func (m *moto) billed(token string) []string {
	return elements(m.call("ec2", fmt.Sprintf(billedWithToken, token)), "instanceId")
}

func (m *moto) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	token := r.PostFormValue("ClientToken")
	if answer, again := m.answers[token]; again {
		if _, text := m.post("/", "ec2", fmt.Sprintf(billedWithToken, token)); elements(text, "instanceId") == nil {
			w.WriteHeader(http.StatusBadRequest)
			answer = "<Response><Errors><Error><Code>IdempotentInstanceTerminated</Code></Error></Errors></Response>"
		}
		io.WriteString(w, answer)
		return
	}
	if r.PostForm.Get("Filter.1.Name") == "client-token" {
		r.PostForm.Set("Filter.1.Name", "tag:token")
	}
	if token != "" {
		tags := takeTags(r.PostForm)
		tags["instance"]["token"] = token
		putTags(r.PostForm, tags)
	}
	status, text := m.post("/", "ec2", r.PostForm.Encode())
	if token != "" && status == http.StatusOK {
		m.answers[token] = text
	}
	w.WriteHeader(status)
	io.WriteString(w, text)
}

func TestMoto(t *testing.T) {
	m := startMoto(t)
	t.Run("fleet", m.testFleet)
	t.Run("shape", m.testShape)
	t.Run("network and role", m.testAccess)
	t.Run("images", m.testImages)
	t.Run("ingress", m.testSSHSources)
	t.Run("launch template", m.testTemplate)
	t.Run("unsuitable launch template", m.testUnsuitableTemplate)
	t.Run("edited tags", m.testEditedTags)
	t.Run("stop and start", m.testSwitch)
	t.Run("check", m.testCheck)
	t.Run("signature", m.testSignature) // it turns authentication on
}

func (m *moto) testCheck(t *testing.T) {
	const settle = 2 * time.Second
	providertest.Check(t, group, fakebackend.Token, settle, func(t *testing.T) providertest.Subject {
		r := new(region)
		r.proxy, r.url = providertest.Proxy(t, m.layer)
		return providertest.Subject{
			Provider: r.open(t, Config{Settle: settle}), Proxy: r.proxy, Creates: calls("RunInstances"), Destroys: calls("TerminateInstances"),
			Live: func(key provisioning.ExternalKey) (int, error) { return len(m.billed(key.Token())), nil },
			Kill: func(key provisioning.ExternalKey) error {
				m.call("ec2", "Action=TerminateInstances&InstanceId.1="+m.billed(key.Token())[0])
				return nil
			},
			Unlist: func(key provisioning.ExternalKey) error {
				m.call("ec2", "Action=DeleteTags&Tag.1.Key="+tagKey+"&ResourceId.1="+m.billed(key.Token())[0])
				return nil
			},
		}
	})
}

func (m *moto) testFleet(t *testing.T) {
	spot := group
	spot.Shape.Interruptible, spot.Shape.MaxPricePerHour, spot.Shape.ProviderLabels = true, new(0.01), map[string]string{"team": "ä & b"}
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: (&region{url: m.layer}).open(t, Config{Settle: time.Second})},
		Clock: providertest.Clock(20), InventoryInterval: 20 * time.Second, SettleTime: 20 * time.Second}
	providertest.Fleet(t, config, spot, func() []string { return m.billed("*") },
		func(id string) { m.call("ec2", "Action=TerminateInstances&InstanceId.1="+id) },
		func(id string) { m.call("ec2", "Action=StopInstances&InstanceId.1="+id) })
}

// The root volume has the size and the zone of the shape, and goes with the machine. A
// volume that the user keeps has the tag of the attempt.
func (m *moto) testShape(t *testing.T) {
	p := (&region{url: m.bare}).open(t, Config{Launch: parameters(
		"BlockDeviceMapping.1.DeviceName=/dev/sdf", "BlockDeviceMapping.1.Ebs.VolumeSize=123", "BlockDeviceMapping.1.Ebs.DeleteOnTermination=false")})
	req := providertest.Request(provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro", DiskGB: 77, Zone: "eu-central-1b"})
	volumes := "Action=DescribeVolumes&" + filter("tag:"+tagKey, req.Key.Label()).Encode()
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"77", "123"}, elements(m.call("ec2", volumes), "size"))
	require.Contains(t, elements(m.call("ec2", "Action=DescribeInstances&InstanceId.1="+string(made.Lease)), "availabilityZone"), "eu-central-1b")
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: made.Lease}))
	require.Equal(t, []string{"123"}, elements(m.call("ec2", volumes), "size"))

	for _, shape := range []provisioning.NodeShape{{Image: "ami-2", InstanceType: "t3.micro"}, {Image: "ami-1", InstanceType: "t3.mirco"}} {
		_, err = p.CreateLease(t.Context(), providertest.Request(shape))
		providertest.Failed(t, err, provisioning.ClassRejected, provisioning.ErrInvalidSpec)
	}
}

// moto shows a field only if its parameter has the right name.
func (m *moto) testAccess(t *testing.T) {
	vpc := elements(m.call("ec2", "Action=CreateVpc&CidrBlock=10.0.0.0/16"), "vpcId")[0]
	subnet := elements(m.call("ec2", "Action=CreateSubnet&CidrBlock=10.0.1.0/24&AvailabilityZone=eu-central-1b&VpcId="+vpc), "subnetId")[0]
	security := elements(m.call("ec2", "Action=CreateSecurityGroup&GroupName=fleet&GroupDescription=fleet&VpcId="+vpc), "groupId")[0]
	profile := elements(m.call("iam", "Action=CreateInstanceProfile&InstanceProfileName=agent"), "Arn")[0]
	p := (&region{url: m.bare}).open(t, Config{
		ZoneSubnets: map[string]string{"eu-central-1b": subnet}, SecurityGroups: []string{security}, InstanceProfile: "agent"})
	made, err := p.CreateLease(t.Context(), providertest.Request(provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro", Zone: "eu-central-1b"}))
	require.NoError(t, err)
	text := m.call("ec2", "Action=DescribeInstances&InstanceId.1="+string(made.Lease))
	for name, want := range map[string]string{"subnetId": subnet, "groupId": security, "arn": profile, "httpTokens": "required"} {
		require.Contains(t, elements(text, name), want, name)
	}
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: made.Lease}))
}

// A machine is stopped, started and stopped again, and its volume goes when it is destroyed.
func (m *moto) testSwitch(t *testing.T) {
	p, create := (&region{url: m.bare}).open(t, Config{}), providertest.Request(group.Shape)
	create.Key.Run = "switch"
	made, err := p.CreateLease(t.Context(), create)
	require.NoError(t, err)
	req := provisioning.FollowRequest{Key: create.Key, Lease: made.Lease}
	volumes := "Action=DescribeVolumes&" + filter("tag:"+tagKey, req.Key.Label()).Encode()
	requireState := func(state string) {
		t.Helper()
		found, err := p.find(t.Context(), "instance-id", string(req.Lease))
		require.NoError(t, err)
		require.Equal(t, state, found[0].State)
		require.Len(t, found[0].Attached, 1, "firstLaunch needs it")
		require.Equal(t, state == "stopped", listedDead(t, p, req))
	}
	require.NoError(t, await(t, p.SwitchOff, req))
	requireState("stopped")
	require.NoError(t, await(t, p.SwitchOn, req))
	requireState("running")
	require.NoError(t, await(t, p.SwitchOff, req))
	require.NotEmpty(t, elements(m.call("ec2", volumes), "size"))
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: req.Lease}))
	require.Empty(t, elements(m.call("ec2", volumes), "size"))

	req.Lease = "i-00000000000000000"
	require.ErrorIs(t, p.SwitchOn(t.Context(), req), provisioning.ErrLeaseLost)
}

func (m *moto) testEditedTags(t *testing.T) {
	providertest.DestroysRecorded(t, (&region{url: m.layer}).open(t, Config{}), group.Shape, func(id provisioning.ProviderLeaseID) {
		m.call("ec2", "Action=DeleteTags&Tag.1.Key="+tagKey+"&ResourceId.1="+string(id))
	}, func() int { return len(m.billed("*")) })
}

// moto checks the signature with botocore, and the action against a policy.
func (m *moto) testSignature(t *testing.T) {
	m.call("iam", "Action=CreateUser&UserName=fleet")
	m.call("iam", "Action=PutUserPolicy&UserName=fleet&PolicyName=fleet&PolicyDocument="+url.QueryEscape(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
		"Resource": "*", "Action": ["ec2:RunInstances", "ec2:CreateTags", "ec2:DescribeInstances", "ec2:TerminateInstances",
		"ec2:DescribeImages", "ec2:StopInstances", "ec2:StartInstances"]}]}`))
	text := m.call("iam", "Action=CreateAccessKey&UserName=fleet")
	m.post("/moto-api/reset-auth", "", "0")
	p, key := (&region{url: m.bare}).open(t, Config{}), Credentials{AccessKeyID: elements(text, "AccessKeyId")[0], SecretAccessKey: "mistyped"}
	p.config.Credentials = func(context.Context) (Credentials, error) { return key, nil }
	_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
	providertest.Failed(t, err, provisioning.ClassRejected, nil)
	key.SecretAccessKey = elements(text, "SecretAccessKey")[0]
	made, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
	require.NoError(t, await(t, p.SwitchOff, provisioning.FollowRequest{Lease: made.Lease}))
	require.NoError(t, await(t, p.SwitchOn, provisioning.FollowRequest{Lease: made.Lease}))
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: made.Lease}))
}

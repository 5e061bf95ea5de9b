//go:build moto

// This file tests what the provider looks up before a create: images and launch templates.

package ec2provisioning

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func (m *moto) testImages(t *testing.T) {
	p := (&region{url: m.bare}).open(t, Config{})
	for _, parameter := range [][2]string{{"/ci/image", "ami-a1"}, {"/ci/image", "ami-a2"}, {"/ci/password", "hunter2"}} {
		header := http.Header{"Content-Type": {"application/x-amz-json-1.1"}, "X-Amz-Target": {"AmazonSSM.PutParameter"}}
		resp, text, err := p.post(t.Context(), ssmService, m.bare, header, fmt.Sprintf(`{"Name": %q, "Value": %q, "Type": "String", "Overwrite": true}`, parameter[0], parameter[1]))
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, resp.StatusCode, "%s", text)
	}
	for reference, want := range map[string]string{
		"self/ci/amd64-*":              "ami-a2", // a stranger has a newer one
		"123456789012/ci/amd64-old":    "ami-a1",
		"self,999999999999/ci/amd64-*": "ami-a4",
		"resolve:ssm:/ci/image":        "ami-a2",
		"resolve:ssm:/ci/image:1":      "ami-a1",
	} {
		id, err := p.ResolveImage(t.Context(), reference)
		assert.NoError(t, err, reference)
		assert.Equal(t, want, id, reference)
	}
	for reference, want := range map[string]string{
		"self/ci/amd64-forged":     "no available AMI of self",
		"self/ci/*":                "matches AMIs for both",
		"resolve:ssm:/ci/imgae":    "has no parameter",
		"resolve:ssm:/ci/password": "is not the ID of an AMI",
	} {
		_, err := p.ResolveImage(t.Context(), reference)
		require.ErrorIs(t, err, provisioning.ErrInvalidSpec, reference)
		assert.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "hunter2")
	}
}

// putTemplate calls an action that creates a template or a version, and returns the ID of the template.
func (m *moto) putTemplate(action, name string, settings ...string) string {
	pairs := []string{"Action=" + action, "LaunchTemplateName=" + name}
	for _, setting := range settings {
		pairs = append(pairs, "LaunchTemplateData."+setting)
	}
	return elements(m.call("ec2", parameters(pairs...)(provisioning.CreateLeaseRequest{}).Encode()), "launchTemplateId")[0]
}

func (m *moto) testTemplate(t *testing.T) {
	vpc := elements(m.call("ec2", "Action=CreateVpc&CidrBlock=10.1.0.0/16"), "vpcId")[0]
	subnet := elements(m.call("ec2", "Action=CreateSubnet&CidrBlock=10.1.1.0/24&AvailabilityZone=eu-central-1b&VpcId="+vpc), "subnetId")[0]
	security := elements(m.call("ec2", "Action=CreateSecurityGroup&GroupName=mpi&GroupDescription=mpi&VpcId="+vpc), "groupId")[0]
	id := m.putTemplate("CreateLaunchTemplate", "mpi", "ImageId=ami-a1",
		"BlockDeviceMapping.1.DeviceName=/dev/sda1", "BlockDeviceMapping.1.Ebs.VolumeSize=20", "BlockDeviceMapping.1.Ebs.VolumeType=gp3",
		"BlockDeviceMapping.1.Ebs.Encrypted=true", "BlockDeviceMapping.1.Ebs.DeleteOnTermination=false",
		"MetadataOptions.HttpPutResponseHopLimit=3", "MetadataOptions.HttpTokens=optional", "Placement.GroupName=close",
		"NetworkInterface.1.DeviceIndex=0", "NetworkInterface.1.InterfaceType=efa", "NetworkInterface.1.SecurityGroupId.1="+security,
		"TagSpecification.1.ResourceType=instance", "TagSpecification.1.Tag.1.Key=team", "TagSpecification.1.Tag.1.Value=physics",
		"UserData="+base64.StdEncoding.EncodeToString([]byte("#!/bin/sh\nmount /scratch\n")))
	r := &region{url: m.bare}
	p := r.open(t, Config{LaunchTemplate: "mpi:$Latest", Subnet: subnet})
	req := providertest.Request(provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro", DiskGB: 55, Zone: "eu-central-1b"})
	req.Key.Run = "template"
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	volumes := "Action=DescribeVolumes&" + filter("tag:"+tagKey, req.Key.Label()).Encode()
	text := m.call("ec2", "Action=DescribeInstances&InstanceId.1="+string(made.Lease)) + m.call("ec2", volumes)
	for name, want := range map[string]string{"imageId": "ami-1", "subnetId": subnet, "groupId": security, "value": "physics",
		"httpTokens": "required", "httpPutResponseHopLimit": "3", "size": "55", "volumeType": "gp3", "encrypted": "true"} {
		assert.Contains(t, elements(text, name), want, name)
	}
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: made.Lease}))
	assert.Empty(t, elements(m.call("ec2", volumes), "size"))

	// moto does not show the rest, so the request has to.
	m.putTemplate("CreateLaunchTemplateVersion", "mpi", "Placement.GroupName=closer")
	form, err := p.launch(t.Context(), req)
	require.NoError(t, err)
	assert.Equal(t, "close", form.Get("Placement.GroupName"), "a repeated create has the same parameters")
	assert.Equal(t, "efa", form.Get("NetworkInterface.1.InterfaceType"))
	assert.NotContains(t, form, "SubnetId")
	data, err := base64.StdEncoding.DecodeString(form.Get("UserData"))
	require.NoError(t, err)
	assert.Contains(t, string(data), "mount /scratch")

	for template, version := range map[string]string{"mpi": "1", id + ":2": "2", "mpi:$Latest": "2"} {
		form, err := r.open(t, Config{LaunchTemplate: template}).launch(t.Context(), req)
		require.NoError(t, err)
		assert.Equal(t, id, form.Get("LaunchTemplate.LaunchTemplateId"), template)
		assert.Equal(t, version, form.Get("LaunchTemplate.Version"), template)
	}
}

func (m *moto) testUnsuitableTemplate(t *testing.T) {
	m.putTemplate("CreateLaunchTemplate", "protected", "DisableApiTermination=true")
	m.putTemplate("CreateLaunchTemplate", "unstoppable", "DisableApiStop=true")
	m.putTemplate("CreateLaunchTemplate", "spot", "InstanceMarketOptions.MarketType=spot")
	m.putTemplate("CreateLaunchTemplate", "ignition", "UserData="+base64.StdEncoding.EncodeToString([]byte("{}")))
	for template, want := range map[string]string{"protected": "protection", "unstoppable": "protection", "spot": "interruptible", "ignition": "user data", "missing": "NotFound"} {
		p := (&region{url: m.bare}).open(t, Config{LaunchTemplate: template})
		assert.ErrorIs(t, p.CheckLaunchTemplate(t.Context()), provisioning.ErrRejected, template)
		_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
		providertest.Failed(t, err, provisioning.ClassRejected, nil)
		assert.ErrorContains(t, err, want)
	}
}

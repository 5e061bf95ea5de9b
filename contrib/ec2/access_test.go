package ec2provisioning

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot"
)

// A file can hold the fields of the first day.
func TestPlainFields(t *testing.T) {
	var config Config
	require.NoError(t, json.Unmarshal([]byte(`{"subnet": "subnet-a", "zoneSubnets": {"eu-central-1b": "subnet-b"},
		"securityGroups": ["sg-1", "sg-2"], "instanceProfile": "agent"}`), &config))
	// added returns the parameters that a create without the fields lacks.
	added := func(zone string) map[string]string {
		shape := group.Shape
		shape.Zone = zone
		form, usual := launched(t, config, shape, ""), launched(t, Config{Launch: config.Launch}, shape, "")
		maps.DeleteFunc(form, func(name, value string) bool { return usual[name] == value })
		return form
	}
	want := map[string]string{
		"SubnetId": "subnet-a", "SecurityGroupId.1": "sg-1", "SecurityGroupId.2": "sg-2", "IamInstanceProfile.Name": "agent",
	}
	require.Equal(t, want, added(""))
	want["SubnetId"] = "subnet-b"
	require.Equal(t, want, added("eu-central-1b"))

	config.InstanceProfile = "arn:aws:iam::123456789012:instance-profile/agent"
	config.Launch = parameters("NetworkInterface.1.AssociatePublicIpAddress=true", "NetworkInterface.1.SecurityGroupId.1=sg-0", "MetadataOptions.HttpTokens=optional")
	require.Equal(t, map[string]string{
		"NetworkInterface.1.SubnetId": "subnet-a", "NetworkInterface.1.SecurityGroupId.2": "sg-1", "NetworkInterface.1.SecurityGroupId.3": "sg-2",
		"IamInstanceProfile.Arn": config.InstanceProfile,
	}, added(""))
}

// A service that moves from Launch to the fields may repeat a create of its last process, under the same token.
func TestFieldsMakeTheSameRequestAsLaunch(t *testing.T) {
	require.Equal(t,
		launched(t, Config{Launch: parameters("SubnetId=subnet-a", "SecurityGroupId.1=sg-1", "MetadataOptions.HttpTokens=required")}, group.Shape, ""),
		launched(t, Config{Subnet: "subnet-a", SecurityGroups: []string{"sg-1"}}, group.Shape, ""))
}

func TestMetadataNeedsASessionToken(t *testing.T) {
	const options = "MetadataOptions."
	require.Equal(t, map[string]string{"HttpTokens": "required"}, launched(t, Config{}, group.Shape, options))
	require.Empty(t, launched(t, Config{AllowIMDSv1: true}, group.Shape, options))
	require.Equal(t, map[string]string{"HttpTokens": "optional"}, launched(t, Config{Launch: parameters(options + "HttpTokens=optional")}, group.Shape, options))
}

// Its machines would end up in the default VPC.
func TestZoneWithoutASubnetIsRefused(t *testing.T) {
	p := newRegion(t).open(t, Config{ZoneSubnets: map[string]string{"eu-central-1a": "subnet-a"}})
	for zone, faults := range map[string]int{"eu-central-1a": 0, "eu-central-1b": 1, "": 1} {
		group := group
		group.Shape.Zone = zone
		require.Len(t, p.ValidateGroup(group), faults, zone)
	}
}

func TestNamesForIDsAreRefused(t *testing.T) {
	for want, config := range map[string]Config{
		`"private"`:  {Subnet: "private"},
		`"euc1-az1"`: {ZoneSubnets: map[string]string{"euc1-az1": "subnet-a"}},
		`"default"`:  {SecurityGroups: []string{"sg-1", "default"}},
	} {
		config.Region, config.Secret = "eu-central-1", make(sshboot.Secret, 32)
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
		require.ErrorContains(t, err, want)
	}
}

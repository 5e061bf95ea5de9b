package ec2provisioning

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// parameters returns a Config.Launch with pairs of the form name=value.
func parameters(pairs ...string) func(provisioning.CreateLeaseRequest) url.Values {
	form := make(url.Values)
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		form.Set(name, value)
	}
	return func(provisioning.CreateLeaseRequest) url.Values { return form }
}

func ownUserData(text string) func(provisioning.CreateLeaseRequest) url.Values {
	return parameters("UserData=" + base64.StdEncoding.EncodeToString([]byte(text)))
}

// launched returns the parameters with a prefix that the server gets.
func launched(t *testing.T, config Config, shape provisioning.NodeShape, prefix string) map[string]string {
	r, found := newRegion(t), map[string]string{}
	_, err := r.open(t, config).CreateLease(t.Context(), providertest.Request(shape))
	require.NoError(t, err)
	for name, values := range r.Billed()[0].Form {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = values[0]
		}
	}
	return found
}

func TestTagsAreMerged(t *testing.T) {
	key := providertest.Request(group.Shape).Key
	config := Config{KeepDisks: true, Launch: parameters(
		"TagSpecification.1.ResourceType=volume", "TagSpecification.1.Tag.1.Key=Cost", "TagSpecification.1.Tag.1.Value=7",
		"TagSpecification.2.ResourceType=instance", "TagSpecification.2.Tag.1.Key=Name", "TagSpecification.2.Tag.1.Value=mine",
		"TagSpecification.2.Tag.2.Key=swactor:key", "TagSpecification.2.Tag.2.Value=mine")}
	want := map[string]string{
		"1.ResourceType": "instance", "1.Tag.1.Key": "Name", "1.Tag.1.Value": "mine", "1.Tag.2.Key": tagKey, "1.Tag.2.Value": key.Label(),
		"2.ResourceType": "volume", "2.Tag.1.Key": "Cost", "2.Tag.1.Value": "7"}
	require.Equal(t, want, launched(t, config, group.Shape, "TagSpecification."))
	config.KeepDisks = false
	maps.Copy(want, map[string]string{"2.Tag.2.Key": "Name", "2.Tag.2.Value": key.Name(63), "2.Tag.3.Key": tagKey, "2.Tag.3.Value": key.Label()})
	require.Equal(t, want, launched(t, config, group.Shape, "TagSpecification."))
}

// Some AMIs keep their volumes: https://github.com/test-kitchen/kitchen-ec2/issues/401
func TestDisksAreMerged(t *testing.T) {
	const mappings = "BlockDeviceMapping."
	shape := group.Shape
	require.Empty(t, launched(t, Config{KeepDisks: true}, shape, mappings))
	shape.DiskGB = 50
	require.Equal(t, map[string]string{"1.DeviceName": "/dev/xvda", "1.Ebs.VolumeSize": "50", "1.Ebs.Encrypted": "true"},
		launched(t, Config{KeepDisks: true, Launch: parameters(mappings+"1.DeviceName=/dev/xvda", mappings+"1.Ebs.Encrypted=true")}, shape, mappings))
	require.Equal(t, map[string]string{"1.DeviceName": "/dev/sdc", "1.Ebs.DeleteOnTermination": "false",
		"2.DeviceName": "/dev/xvda", "2.Ebs.VolumeSize": "50", "2.Ebs.DeleteOnTermination": "true"},
		launched(t, Config{Launch: parameters(mappings+"1.DeviceName=/dev/sdc", mappings+"1.Ebs.DeleteOnTermination=false")}, shape, mappings))

	form := launched(t, Config{}, provisioning.NodeShape{Image: "ami-store", InstanceType: "c3.large"}, "")
	require.NotContains(t, form, "InstanceInitiatedShutdownBehavior")
	require.NotContains(t, form, "TagSpecification.2.ResourceType", "it has no volume")
}

// A repeated create finds its machine although the AMI can no longer be read.
func TestImageIsGoneAfterCreate(t *testing.T) {
	r, req := newRegion(t), providertest.Request(group.Shape)
	made, err := r.open(t, Config{}).CreateLease(t.Context(), req)
	require.NoError(t, err)
	r.Refuse("DescribeImages", "InvalidAMIID.Unavailable")
	found, err := r.open(t, Config{}).CreateLease(t.Context(), providertest.Again(req, time.Minute))
	require.NoError(t, err)
	require.Equal(t, made, found)
}

// The last process has sent the create with other parameters.
func TestCreateOfOtherSettingsIsAdopted(t *testing.T) {
	for _, mayDescribeImages := range []bool{true, false} {
		r, req := newRegion(t), providertest.Request(group.Shape)
		made, err := r.open(t, Config{KeepDisks: true, AllowIMDSv1: true}).CreateLease(t.Context(), req)
		require.NoError(t, err)
		if !mayDescribeImages {
			r.Refuse("DescribeImages", unauthorized.code)
		}
		found, err := r.open(t, Config{}).CreateLease(t.Context(), providertest.Again(req, time.Minute))
		require.NoError(t, err)
		require.Equal(t, made, found)
		require.Len(t, r.Billed(), 1)
	}
}

func TestMissingPermissionForDisksIsNamed(t *testing.T) {
	for action, permission := range map[string]string{"DescribeImages": "ec2:DescribeImages", "RunInstances": "ec2:CreateTags"} {
		r := newRegion(t)
		r.Refuse(action, unauthorized.code)
		_, err := r.open(t, Config{}).CreateLease(t.Context(), providertest.Request(group.Shape))
		require.ErrorIs(t, err, provisioning.ErrRejected)
		require.ErrorContains(t, err, "grant "+permission)
	}
	other := &refusal{code: unauthorized.code, message: "User: fleet is not authorized to perform: iam:PassRole on resource: agent"}
	require.Same(t, other, new(Provider).explainDeniedTags(other))
}

func TestUserDataIsMerged(t *testing.T) {
	for _, lines := range []int{1, 5000} {
		config := Config{Lifetime: time.Hour, Launch: ownUserData("#cloud-config\npackages: [git]\n"), UserData: "#!/bin/sh\n" + strings.Repeat("true\n", lines),
			Script: func(req provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho " + string(req.Key.Node) }}
		var data io.Reader = base64.NewDecoder(base64.StdEncoding, strings.NewReader(launched(t, config, group.Shape, "")["UserData"]))
		if lines > 1 {
			var err error
			data, err = gzip.NewReader(data)
			require.NoError(t, err)
		}
		text, err := io.ReadAll(data)
		require.NoError(t, err)
		for _, part := range []string{"packages: [git]", config.UserData, "echo vm-0", lifetimeHook(time.Hour), "ed25519_private"} {
			require.Contains(t, string(text), part)
		}
	}
}

func TestScriptNeedsNoSecret(t *testing.T) {
	script := func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\nagent" }
	p, err := New(Config{Region: "eu-central-1", Script: script, KeepDisks: true}) // which needs no call of EC2
	require.NoError(t, err)
	form, err := p.launch(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
	data, err := base64.StdEncoding.DecodeString(form.Get("UserData"))
	require.NoError(t, err)
	require.Contains(t, string(data), "agent")
	require.NotContains(t, string(data), "ssh")
}

func TestUserDataOfAnotherFormat(t *testing.T) {
	r, req, log := newRegion(t), providertest.Request(group.Shape), new(bytes.Buffer)
	p := r.open(t, Config{Lifetime: time.Hour, Launch: ownUserData(`{"ignition": {}}`)})
	p.warnings.Logger = slog.New(slog.NewTextHandler(log, nil))
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	require.Equal(t, p.config.Launch(req)["UserData"], r.Billed()[0].Form["UserData"])
	require.Contains(t, log.String(), "Lifetime is ignored")
}

func TestUserDataWithCertificatesIsCompressed(t *testing.T) {
	certificates := make([]byte, maxUserData*3/4)
	rand.NewChaCha8([32]byte{}).Read(certificates)
	config := Config{Launch: ownUserData("#!/bin/sh\n# " + base64.StdEncoding.EncodeToString(certificates)), UserData: "#!/bin/sh"}
	_, err := newRegion(t).open(t, config).CreateLease(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
}

func TestBadUserData(t *testing.T) {
	noise := make([]byte, maxUserData)
	rand.NewChaCha8([32]byte{}).Read(noise)
	for message, config := range map[string]Config{
		"base64":            {Launch: parameters("UserData=#cloud-config")},
		"after compression": {Launch: ownUserData(fmt.Sprintf("#!/bin/sh\n# %x", noise))},
		"must begin with":   {Launch: ownUserData("{}"), UserData: "#!/bin/sh"},
	} {
		_, err := newRegion(t).open(t, config).CreateLease(t.Context(), providertest.Request(group.Shape))
		providertest.Failed(t, err, provisioning.ClassNotStarted, ErrConfig)
		require.ErrorContains(t, err, message)
	}
}

// The script runs with an empty PATH and with functions in place of its commands.
func TestLifetimeSurvivesReboots(t *testing.T) {
	require.NotContains(t, unneeded.ReplaceAllString(lifetimeScript, ""), "'", "the boothook quotes it")
	file := filepath.Join(t.TempDir(), "lifetime")
	boot := func(at int) string {
		cmd := exec.Command("sh", "-c", `date() { echo "$at"; }; sync() { :; }; shutdown() { printf %s "$*"; }; `+lifetimeScript, "sh", file, "3600")
		cmd.Env = []string{"PATH=" + t.TempDir(), fmt.Sprint("at=", at)}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	require.Equal(t, "-P +60", boot(1000))
	require.Equal(t, "-P +50", boot(1600))
	require.Equal(t, "-P +1", boot(4599))
	require.Equal(t, "-P +60", boot(9000), "the agent had put it off")
}

func TestCheckImageNoticesAnAMIThatHasGone(t *testing.T) {
	r := newRegion(t)
	p := r.open(t, Config{})
	require.NoError(t, p.CheckImage(t.Context(), group.Shape.Image))
	r.Refuse("DescribeImages", "InvalidAMIID.NotFound")
	require.ErrorIs(t, p.CheckImage(t.Context(), group.Shape.Image), provisioning.ErrInvalidSpec)
}

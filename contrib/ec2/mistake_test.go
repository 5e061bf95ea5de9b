package ec2provisioning

import (
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestMistakes(t *testing.T) {
	virtual(t, "key", func(t *testing.T) {
		p := wired(t, refusing(ec2test.New(), "Version", "2016-11-15", "AuthFailure"), Config{})
		providertest.Mistake(t, p, group, "AuthFailure", provisioning.NoCause)
	})
	virtual(t, "no key", func(t *testing.T) {
		providertest.Mistake(t, newIssuer(t).provider, group, "found no credentials", provisioning.NoCause)
	})
	virtual(t, "quota", func(t *testing.T) {
		p := wired(t, refusing(ec2test.New(), "Action", "RunInstances", "VcpuLimitExceeded"), Config{})
		providertest.Mistake(t, p, group, "VcpuLimitExceeded", provisioning.QuotaReached)
	})
	for message, shape := range map[string]provisioning.NodeShape{
		"'[ami-2]' does not exist":   {Image: "ami-2", InstanceType: "t3.micro"},
		"'[ami-3]' does not exist":   {Image: "ami-3", InstanceType: "t3.micro", DiskGB: 20},
		"'t3micro' for InstanceType": {Image: "ami-1", InstanceType: "t3micro"},
	} {
		virtual(t, message, func(t *testing.T) {
			providertest.Mistake(t, wired(t, ec2test.New(), Config{}), provisioning.NodeGroupSpec{GroupID: "vm", Shape: shape}, message, provisioning.InvalidSpec)
		})
	}
}

//go:build moto

package ec2provisioning

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func (m *moto) testSSHSources(t *testing.T) {
	account := &region{url: m.bare}
	_, err := account.open(t, Config{}).SSHSources(t.Context())
	require.ErrorIs(t, err, errors.ErrUnsupported)

	id := elements(m.call("ec2", "Action=CreateSecurityGroup&GroupName=laptop&GroupDescription=laptop"), "groupId")[0]
	p := account.open(t, Config{SecurityGroups: []string{id}})
	for _, step := range []struct{ rule, want string }{
		{"&IpProtocol=tcp&FromPort=443&ToPort=443&IpRanges.1.CidrIp=0.0.0.0/0", ""},
		{"&IpProtocol=udp&FromPort=22&ToPort=22&IpRanges.1.CidrIp=0.0.0.0/0", ""},
		{"&IpProtocol=-1&Groups.1.GroupId=" + id, ""},
		{"&IpProtocol=tcp&FromPort=20&ToPort=30&IpRanges.1.CidrIp=198.51.100.7/32", "198.51.100.7/32"},
		{"&IpProtocol=-1&Ipv6Ranges.1.CidrIpv6=::/0", "198.51.100.7/32 ::/0"},
	} {
		m.call("ec2", "Action=AuthorizeSecurityGroupIngress&GroupId="+id+strings.ReplaceAll(step.rule, "&", "&IpPermissions.1."))
		sources, err := p.SSHSources(t.Context())
		require.NoError(t, err)
		require.Equal(t, step.want, strings.Join(sources, " "), step.rule)
	}
}

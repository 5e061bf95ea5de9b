// This file reads from where the security groups admit SSH.

package ec2provisioning

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
)

// ingressRule is an inbound rule of a security group as EC2 describes it.
type ingressRule struct {
	Protocol    string   `xml:"ipProtocol"`
	FromPort    int      `xml:"fromPort"`
	ToPort      int      `xml:"toPort"`
	IPv4        []string `xml:"ipRanges>item>cidrIp"`
	IPv6        []string `xml:"ipv6Ranges>item>cidrIpv6"`
	PrefixLists []string `xml:"prefixListIds>item>prefixListId"`
}

func (r ingressRule) admitsSSH() bool {
	const port, allProtocols = 22, "-1"
	isTCP := r.Protocol == "tcp" || r.Protocol == "6"
	hasPort := r.FromPort <= port && port <= r.ToPort
	return r.Protocol == allProtocols || isTCP && hasPort
}

// SSHSources returns the sorted address ranges and prefix lists from which Config.SecurityGroups admit TCP port 22, such as
// "0.0.0.0/0". A rule for the members of another group is left out. It needs the permission ec2:DescribeSecurityGroups.
// Without Config.SecurityGroups, the error is [errors.ErrUnsupported].
func (p *Provider) SSHSources(ctx context.Context) (sources []string, err error) {
	if len(p.config.SecurityGroups) == 0 {
		return nil, fmt.Errorf("ec2: no security group is named: %w", errors.ErrUnsupported)
	}
	form := make(url.Values)
	for i, id := range p.config.SecurityGroups {
		form.Set(fmt.Sprint("GroupId.", i+1), id)
	}
	found, err := p.call(ctx, "DescribeSecurityGroups", form)
	if err != nil {
		return nil, err
	}
	for _, rule := range found.Ingress {
		if rule.admitsSSH() {
			sources = slices.Concat(sources, rule.IPv4, rule.IPv6, rule.PrefixLists)
		}
	}
	slices.Sort(sources)
	return slices.Compact(sources), nil
}

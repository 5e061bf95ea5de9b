// This file finds an AMI by its name or through a parameter of Systems Manager.

package ec2provisioning

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// imageOwner matches the owners that a name may have. It leaves aws-marketplace out, because any seller
// can publish an image with any name there.
var imageOwner = regexp.MustCompile(`^(\d{12}|self|amazon)$`)

// ResolveImage returns the ID of the AMI that a reference stands for at present. A reference is one of these:
//
//   - OWNER/NAME, such as "136693071363/debian-12-amd64-*", is the newest available AMI of that owner with
//     that name, which may have the wildcards * and ?. The owner is the ID of an account, self or amazon, or
//     several of them with commas. It is required, because anybody can publish an AMI under any name.
//   - resolve:ssm:PARAMETER is the AMI in a parameter of Systems Manager. It needs the permission ssm:GetParameter.
//   - The ID of an AMI is returned as it is, without a call.
//
// Put the result into the Image of a shape, which takes only IDs. A newer AMI is then an ordinary change of the
// shape, and its rollout can halt and go back.
//
// The error wraps [provisioning.ErrInvalidSpec] if the reference is malformed, matches no AMI, or matches AMIs
// of several architectures. After any other error, keep the ID that you have.
func (p *Provider) ResolveImage(ctx context.Context, reference string) (string, error) {
	if isImageID(reference) {
		return reference, nil
	}
	if parameter, ok := strings.CutPrefix(reference, "resolve:ssm:"); ok && parameter != "" {
		return p.imageInParameter(ctx, parameter)
	}
	list, name, _ := strings.Cut(reference, "/")
	owners := strings.Split(list, ",")
	if name == "" || slices.ContainsFunc(owners, func(owner string) bool { return !imageOwner.MatchString(owner) }) {
		return "", noImage("an image must be the ID of an AMI, resolve:ssm:PARAMETER or OWNER/NAME, " +
			"where the owner is self, amazon or the 12 digits of an account")
	}
	return p.newestImage(ctx, owners, name)
}

func isImageID(text string) bool { return strings.HasPrefix(text, "ami-") }

// noImage says why a reference stands for no AMI.
type noImage string

func (e noImage) Error() string { return "ec2: " + string(e) }
func (noImage) Unwrap() error   { return provisioning.ErrInvalidSpec }

func (p *Provider) newestImage(ctx context.Context, owners []string, name string) (string, error) {
	form := filter("name", name)
	form.Set("Filter.2.Name", "state")
	form.Set("Filter.2.Value.1", "available")
	for i, owner := range owners {
		form.Set(fmt.Sprint("Owner.", i+1), owner)
	}
	// Without MaxResults, the answer has all matches.
	found, err := p.call(ctx, "DescribeImages", form)
	if err != nil {
		return "", err
	}
	if len(found.Images) == 0 {
		return "", noImage(fmt.Sprintf("no available AMI of %s in %s has the name %q", strings.Join(owners, " or "), p.config.Region, name))
	}
	// The ID breaks a tie, because the order of the list may change from call to call.
	newest := slices.MaxFunc(found.Images, func(a, b image) int { return cmp.Or(cmp.Compare(a.Created, b.Created), cmp.Compare(a.ID, b.ID)) })
	for _, other := range found.Images {
		if other.Architecture != newest.Architecture {
			return "", noImage(fmt.Sprintf("the name %q matches AMIs for both %s and %s; narrow it to one", name, newest.Architecture, other.Architecture))
		}
	}
	return newest.ID, nil
}

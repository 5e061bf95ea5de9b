// This file sets the size and the fate of a machine's volumes.

package ec2provisioning

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
)

// image is an AMI as EC2 describes it.
type image struct {
	ID           string `xml:"imageId"`
	Created      string `xml:"creationDate"` // in UTC, so it sorts as text
	Architecture string `xml:"architecture"`

	RootDevice string `xml:"rootDeviceName"`
	RootType   string `xml:"rootDeviceType"`
	Devices    []struct {
		Name string `xml:"deviceName"`
		EBS  *struct {
			Size string `xml:"volumeSize"`
		} `xml:"ebs"` // nil for instance store
	} `xml:"blockDeviceMapping>item"`
}

// image describes an AMI. Its devices never change, so the answer is kept.
func (p *Provider) image(ctx context.Context, id string) (image, error) {
	if known, ok := p.images.Load(id); ok {
		return known.(image), nil
	}
	return p.describeImage(ctx, id)
}

// CheckImage asks EC2 whether the region has an AMI that the account may use. The error wraps
// [provisioning.ErrInvalidSpec] if it has none. It needs the permission ec2:DescribeImages.
func (p *Provider) CheckImage(ctx context.Context, id string) error {
	_, err := p.describeImage(ctx, id)
	return err
}

func (p *Provider) describeImage(ctx context.Context, id string) (image, error) {
	found, err := p.call(ctx, "DescribeImages", url.Values{"ImageId.1": {id}})
	if err != nil {
		return image{}, err
	}
	if len(found.Images) == 0 { // it was deregistered a short time ago
		return image{}, &refusal{status: http.StatusBadRequest, code: "InvalidAMIID.NotFound", message: "DescribeImages does not show " + id}
	}
	p.images.Store(id, found.Images[0])
	return found.Images[0], nil
}

var volumeParameter = regexp.MustCompile(`^BlockDeviceMapping\.\d+\.Ebs\.`)

// addDisks sets the size of the root volume, and has the volumes deleted with their machine. If it
// has to do either, it reports whether the form then describes a volume.
func (p *Provider) addDisks(ctx context.Context, form url.Values, shape provisioning.NodeShape) (hasVolumes bool, err error) {
	if shape.DiskGB == 0 && p.config.KeepDisks {
		return false, nil
	}
	ami, err := p.image(ctx, shape.Image)
	switch {
	case denied(err) && shape.DiskGB != 0:
		return false, fmt.Errorf("ec2: grant ec2:DescribeImages, which is needed to set the size of the root volume: %w", err)
	case denied(err):
		return false, fmt.Errorf("ec2: grant ec2:DescribeImages, which is needed to delete volumes with their machine: %w", err)
	case err != nil:
		return false, err
	}
	if ami.RootType == "instance-store" { // such a machine always terminates, and EC2 may refuse the parameter
		form.Del("InstanceInitiatedShutdownBehavior")
	}
	if shape.DiskGB != 0 {
		form.Set(mapping(form, ami.RootDevice)+"Ebs.VolumeSize", strconv.FormatInt(shape.DiskGB, 10))
	}
	for _, device := range ami.Devices { // EC2 deletes the other volumes of a create by default
		if device.EBS == nil || p.config.KeepDisks {
			continue
		}
		m := mapping(form, device.Name)
		if form.Has(m+"Ebs.DeleteOnTermination") || form.Has(m+"NoDevice") || form.Has(m+"VirtualName") {
			continue
		}
		form.Set(m+"Ebs.DeleteOnTermination", "true")
		if device.EBS.Size != "" && !form.Has(m+"Ebs.VolumeSize") && !form.Has(m+"Ebs.SnapshotId") { // the reference asks for one of them
			form.Set(m+"Ebs.VolumeSize", device.EBS.Size)
		}
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(form)), volumeParameter.MatchString), nil
}

// explainDeniedTags adds the remedy to the error of a create, if the role may lack the permission to tag
// volumes. Not every refusal names the action that was denied.
func (p *Provider) explainDeniedTags(err error) error {
	if p.config.KeepDisks || !denied(err) {
		return err
	}
	namesAnotherAction := strings.Contains(err.Error(), "to perform: ") && !strings.Contains(err.Error(), "ec2:CreateTags")
	if namesAnotherAction {
		return err
	}
	return fmt.Errorf("ec2: if the role may not tag volumes, grant ec2:CreateTags for them too: %w", err)
}

// mapping returns the prefix of the parameters of a device. It adds a device that the
// form lacks.
func mapping(form url.Values, device string) string {
	for _, name := range slices.Sorted(maps.Keys(form)) {
		if prefix, ok := strings.CutSuffix(name, "DeviceName"); ok && form.Get(name) == device {
			return prefix
		}
	}
	for n := 1; ; n++ {
		if prefix := fmt.Sprintf("BlockDeviceMapping.%d.", n); !form.Has(prefix + "DeviceName") {
			form.Set(prefix+"DeviceName", device)
			return prefix
		}
	}
}

// This file combines a launch template with the parameters of a create.
//
// A parameter of a create overrides the template's. Suppose that the template encrypts the root volume, and the
// create only sets its size: the encryption must not get lost. So the provider reads the template, and repeats
// its settings in each part that the create touches.

package ec2provisioning

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
)

var (
	// templatePattern matches a Config.LaunchTemplate. A name cannot have a colon.
	templatePattern = regexp.MustCompile(`^[\w().\-/]{3,128}(:([1-9]\d*|\$Latest|\$Default))?$`)
	templateID      = regexp.MustCompile(`^lt-[0-9a-f]{8,}$`)
)

// templateVersion is a version of a launch template as EC2 describes it.
type templateVersion struct {
	ID     string  `xml:"launchTemplateId"`
	Number string  `xml:"versionNumber"`
	Data   element `xml:"launchTemplateData"`
}

// element is any XML, so that a template keeps the settings that EC2 adds in the future.
type element struct {
	XMLName  xml.Name
	Text     string    `xml:",chardata"`
	Children []element `xml:",any"`
}

// flatten adds the children as parameters of RunInstances. For example, the deviceName of the first item in
// blockDeviceMappingSet becomes BlockDeviceMapping.1.DeviceName.
func (e element) flatten(form url.Values, prefix string) {
	for i, child := range e.Children {
		name := child.XMLName.Local
		switch {
		case name == "item" || e.XMLName.Local == "groupSet":
			name = strconv.Itoa(i + 1)
		case name == "groupSet":
			name = "SecurityGroupId"
		default:
			name = strings.ToUpper(name[:1]) + strings.TrimSuffix(name[1:], "Set")
		}
		if strings.TrimSpace(child.Text) != "" || name == "NoDevice" {
			form.Set(prefix+name, child.Text)
		}
		child.flatten(form, prefix+name+".")
	}
}

// launchTemplate is the version that a provider uses. The zero value stands for no template.
type launchTemplate struct {
	id, version string
	settings    url.Values // named like the parameters of RunInstances
	userData    string
}

// CheckLaunchTemplate asks EC2 whether machines can be rented with Config.LaunchTemplate. Without one, it makes
// no call. The error wraps [provisioning.ErrRejected] if the template is missing, may not be read, or is unsuitable.
func (p *Provider) CheckLaunchTemplate(ctx context.Context) error {
	_, err := p.launchTemplate(ctx)
	refused, ok := errors.AsType[*refusal](err)
	if ok && refused.status/100 == 4 && !errors.Is(err, provisioning.ErrThrottled) && !slices.Contains(credentialCodes, refused.code) {
		return provisioning.Rejected(err)
	}
	return err
}

// launchTemplate keeps the first answer, because EC2 refuses a repeated create whose parameters have changed.
func (p *Provider) launchTemplate(ctx context.Context) (*launchTemplate, error) {
	if p.config.LaunchTemplate == "" {
		return new(launchTemplate), nil
	}
	if p.template.Load() == nil {
		t, err := p.describeTemplate(ctx)
		if err != nil {
			return nil, err
		}
		p.template.CompareAndSwap(nil, t)
	}
	return p.template.Load(), nil
}

func (p *Provider) describeTemplate(ctx context.Context) (*launchTemplate, error) {
	name, version, _ := strings.Cut(p.config.LaunchTemplate, ":")
	by := "LaunchTemplateName"
	if templateID.MatchString(name) {
		by = "LaunchTemplateId"
	}
	found, err := p.call(ctx, "DescribeLaunchTemplateVersions", url.Values{by: {name}, "LaunchTemplateVersion.1": {cmp.Or(version, "$Default")}})
	if err != nil {
		return nil, err
	}
	refuse := func(why string) error {
		return &refusal{status: http.StatusBadRequest, code: "launch template " + p.config.LaunchTemplate, message: why}
	}
	if len(found.Templates) != 1 {
		return nil, refuse("it has no such version")
	}
	t := &launchTemplate{id: found.Templates[0].ID, version: found.Templates[0].Number, settings: make(url.Values)}
	found.Templates[0].Data.flatten(t.settings, "")
	t.settings.Del("MetadataOptions.State") // only answers have it
	switch {
	case t.settings.Get("DisableApiTermination") == "true" || t.settings.Get("DisableApiStop") == "true":
		return nil, refuse("its machines could not be given back; turn its termination protection and stop protection off")
	case t.settings.Get("InstanceMarketOptions.MarketType") == "spot":
		// The shape would not say that they can be interrupted, and a persistent request rents them again.
		return nil, refuse("it asks for spot instances; remove that, and make the shape interruptible")
	}
	data, err := base64.StdEncoding.DecodeString(t.settings.Get("UserData"))
	if t.userData = string(data); err == nil {
		_, err = p.userData(provisioning.ExternalKey{}, "", t.userData, "", "")
	}
	if err != nil {
		return nil, refuse("its user data cannot be merged: " + err.Error())
	}
	return t, nil
}

// addTo names the template in a form, and repeats its settings. Those of the form come first.
func (t *launchTemplate) addTo(form url.Values, deleteDisks bool) {
	if t.id == "" {
		return
	}
	form.Set("LaunchTemplate.LaunchTemplateId", t.id)
	form.Set("LaunchTemplate.Version", t.version)
	t.fill(form, "MetadataOptions.", "MetadataOptions.")
	t.fill(form, "Placement.", "Placement.")
	t.addInterfaces(form)
	t.addTags(form)
	for from := range t.items("BlockDeviceMapping") {
		to := mapping(form, t.settings.Get(from+"DeviceName"))
		if form.Has(to+"NoDevice") || form.Has(to+"VirtualName") {
			continue
		}
		if deleteDisks && hasPrefix(t.settings, from+"Ebs.") && !form.Has(to+"Ebs.DeleteOnTermination") {
			form.Set(to+"Ebs.DeleteOnTermination", "true")
		}
		t.fill(form, from, to)
	}
}

// addInterfaces moves the subnet and the security groups of a form into the network interfaces of the template,
// such as one for EFA. EC2 refuses them beside an interface.
func (t *launchTemplate) addInterfaces(form url.Values) {
	network := maps.Clone(form)
	maps.DeleteFunc(network, func(name string, _ []string) bool {
		return name != "SubnetId" && !strings.HasPrefix(name, "SecurityGroupId.")
	})
	if len(network) == 0 || hasPrefix(form, "NetworkInterface.") {
		return
	}
	for prefix := range t.items("NetworkInterface") {
		t.fill(form, prefix, prefix)
		if hasPrefix(network, "SecurityGroupId.") {
			maps.DeleteFunc(form, func(name string, _ []string) bool { return strings.HasPrefix(name, prefix+"SecurityGroupId.") })
		}
		for name, values := range network {
			form.Del(name)
			form[prefix+name] = values
		}
	}
}

func (t *launchTemplate) addTags(form url.Values) {
	byResource := takeTags(form)
	for resource, tags := range takeTags(maps.Clone(t.settings)) {
		// The provider tags only these. EC2 refuses tags for a resource that the create does not make.
		if resource == "instance" || resource == "volume" || byResource[resource] != nil {
			maps.Copy(tags, byResource[resource])
			byResource[resource] = tags
		}
	}
	putTags(form, byResource)
}

// fill copies the settings below one prefix to another prefix of the form, unless the form has them.
func (t *launchTemplate) fill(form url.Values, from, to string) {
	for name, values := range t.settings {
		if rest, ok := strings.CutPrefix(name, from); ok && !form.Has(to+rest) {
			form[to+rest] = values
		}
	}
}

// items yields the prefix of each item of a list, such as "NetworkInterface.1.".
func (t *launchTemplate) items(list string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for n := 1; ; n++ {
			if prefix := fmt.Sprintf("%s.%d.", list, n); !hasPrefix(t.settings, prefix) || !yield(prefix) {
				return
			}
		}
	}
}

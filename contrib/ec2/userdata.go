// This file makes the user data of a machine.

package ec2provisioning

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// maxUserData is the limit of EC2 in bytes, before base64.
const maxUserData = 16 << 10

//go:embed lifetime.sh
var lifetimeScript string

// lifetimeConfig returns a cloud-config that shuts the machine down, or "" for no limit.
func lifetimeConfig(lifetime time.Duration) string {
	if lifetime == 0 {
		return ""
	}
	return fmt.Sprintf(`#cloud-config
write_files:
  - path: /var/lib/cloud/instance/swactor-lifetime
    content: "%.0f 0\n"
  - path: /var/lib/cloud/scripts/per-boot/swactor-lifetime
    permissions: "0755"
    content: %q
`, math.Ceil(lifetime.Seconds()), strings.ReplaceAll(lifetimeScript, "\r", ""))
}

// addUserData merges the user data of a form with that of the configuration and the seed.
func (p *Provider) addUserData(form url.Values, req provisioning.CreateLeaseRequest) error {
	own, err := base64.StdEncoding.DecodeString(form.Get("UserData"))
	if err != nil {
		return fmt.Errorf("%w: UserData of Launch must be in base64: %w", ErrConfig, err)
	}
	script := ""
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	data, err := p.userData(req.Key, string(own), script)
	if errors.Is(err, sshboot.ErrConfig) && p.config.UserData == "" && script == "" && !p.config.FixedLifetime {
		// The image has something else than cloud-init, such as Ignition.
		var faults sshboot.Faults
		faults.Check(p.config.Lifetime > 0, "Config.Lifetime", "is ignored, because the UserData of Launch is not for cloud-init")
		p.warnings.Log(req.Spec.GroupID, faults)
		return nil
	}
	form.Set("UserData", base64.StdEncoding.EncodeToString(data))
	return err
}

// userData returns all parts as one message, compressed if it is too long otherwise. The
// error is ErrConfig.
func (p *Provider) userData(key provisioning.ExternalKey, launch, script string) ([]byte, error) {
	text, err := p.config.Secret.UserData(key, launch, p.config.UserData, script, lifetimeConfig(p.config.Lifetime))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if len(text) <= maxUserData {
		return []byte(text), nil
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	w.Write([]byte(text)) // a Buffer does not fail
	w.Close()
	if packed.Len() > maxUserData {
		return nil, fmt.Errorf("%w: the user data has %d bytes after compression, and EC2 takes %d", ErrConfig, packed.Len(), maxUserData)
	}
	return packed.Bytes(), nil
}

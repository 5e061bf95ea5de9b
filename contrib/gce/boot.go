// This file passes the keys, the user data and the script to the guest: through cloud-init, or as
// a startup script if the image lacks that.

package gceprovisioning

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

const shebang = "#!/bin/sh\n"

// keepHostKeys is user data for Google's guest agent. By default the agent replaces the host
// keys at the first boot, and the controller would then refuse to log in.
const keepHostKeys = `#cloud-config
write_files:
  - path: /etc/default/instance_configs.cfg
    append: true
    content: "\n[InstanceSetup]\nset_host_keys = false\n"
`

// withoutCloudInit matches Google's public images of Debian and Enterprise Linux. Their builds,
// in daisy_workflows/image_build of GoogleCloudPlatform/compute-image-tools, add no cloud-init.
var withoutCloudInit = regexp.MustCompile(`(^|/)(debian|rocky-linux|rhel|centos)-cloud/global/images/`)

// needsCloudInit names the part of a configuration that a startup script cannot carry, or
// returns "".
func (c *Config) needsCloudInit() string {
	switch own := trimScript(c.UserData); {
	case c.Secret != nil:
		return "a secret for SSH"
	case own != "" && !strings.HasPrefix(own, "#!"):
		return "user data other than a shell script"
	}
	return ""
}

// bootEntry returns the metadata entry that sets the guest up.
//
// An instance never gets its scripts in both entries. Ubuntu reads both, and would run them
// twice. If Config.Instance has set a startup script, that stays in charge: it may install
// cloud-init, or run the script itself.
func (p *Provider) bootEntry(req provisioning.CreateLeaseRequest, wanted *instance) (key, text string, err error) {
	var guestAgent, script string
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	timer := phonehome.Timer(req, "systemctl poweroff -i || poweroff")
	hasStartup := wanted.entry(entryStartup) != "" || wanted.entry(entryStartup+"-url") != ""
	switch {
	case p.config.NoCloudInit && hasStartup:
		return "", "", fmt.Errorf("with NoCloudInit, Instance must not set %s: put that script into UserData", entryStartup)
	case p.config.NoCloudInit, withoutCloudInit.MatchString(wanted.bootImage()) && !hasStartup && p.config.needsCloudInit() == "":
		return entryStartup, shebang + timer + strings.TrimPrefix(startupScript(req.Key, p.config.UserData, script), shebang), nil
	case p.config.Secret != nil:
		guestAgent = keepHostKeys
	}
	if timer != "" { // like a startup script, a boothook runs at each boot
		timer = "#cloud-boothook\n" + shebang + timer
	}
	text, err = p.config.Secret.UserDataOver(req.Key, []string{timer, guestAgent, wanted.entry(entryUserData)}, p.config.UserData, script)
	return entryUserData, text, err
}

// bootImage returns the image of an instance that is yet to be made, or "".
func (i *instance) bootImage() string {
	if len(i.Disks) == 0 {
		return ""
	}
	return copyOf(copyOf(i.Disks[0]).InitializeParams).SourceImage
}

// startupScript returns a script that runs others as cloud-init would: in order, each with its
// own interpreter, also after one has failed, and only at the first boot.
//
// Google runs a startup script at each boot, so a directory marks the first. Its name has the
// token, because an image may be made from the disk of another instance.
func startupScript(key provisioning.ExternalKey, scripts ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "#!/bin/sh\ndir=/var/lib/swactor-startup-%s\n[ ! -d $dir ] || exit 0\nmkdir -m 700 $dir || exit\n", key.Token())
	for i, script := range scripts {
		if script = trimScript(script); script != "" {
			if i > 0 { // phonehome's script reports the exit status of the one before
				b.WriteString("export setup_exit=$?\n")
			}
			fmt.Fprintf(&b, "printf %%s '%s' >$dir/%[2]d && chmod 700 $dir/%[2]d && $dir/%[2]d\n", strings.ReplaceAll(script, "'", `'\''`), i)
		}
	}
	return b.String()
}

// trimScript removes what [sshboot.Secret.UserData] ignores before the first line.
func trimScript(text string) string { return strings.TrimLeft(text, "\ufeff \t\r\n") }

// This file brings the user data of a group to providers that cannot merge it for cloud-init.

package providers

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// shebang matches the first line of a shell script, and captures the command that runs it.
var shebang = regexp.MustCompile(`^#! *((?:/[\w.-]+)*/(?:env +)?(?:ba|da|a)?sh(?: +-[a-z]+)?) *\n`)

// CheckUserData returns an error if a provider with these settings would not run the text.
func CheckUserData(s Settings, text string, ofGroup bool) error {
	if needsShell(s, ofGroup) {
		if !shebang.MatchString(text) {
			return errors.New("must be a shell script for this provider; begin it with #!/bin/sh")
		}
		return nil
	}
	if _, err := sshboot.Secret(nil).UserData(provisioning.ExternalKey{}, text); err != nil {
		return errors.New("is in no format that cloud-init reads; begin it with #cloud-config or #!/bin/sh")
	}
	return nil
}

func needsShell(s Settings, ofGroup bool) bool {
	switch s := s.(type) {
	case *Local, *VastAI:
		return true
	case *Command:
		return s.Shell || ofGroup
	case *Libvirt:
		return ofGroup
	}
	return false
}

// scriptAfter returns a script that runs first, then the user data of the machine's group, and then
// the script of the site. That one runs even after a failure, as it would under cloud-init, so that
// the machine reports what is missing.
func (in Inputs) scriptAfter(first string) func(request) string {
	return func(req request) string {
		var before strings.Builder
		for _, text := range []string{first, in.GroupData[req.Spec.GroupID]} {
			if line := shebang.FindStringSubmatch(text); line != nil {
				fmt.Fprintf(&before, "%s -c '%s' </dev/null\n", line[1], strings.ReplaceAll(text, "'", `'\''`))
			}
		}
		if before.Len() == 0 {
			return in.Script(req)
		}
		return "#!/bin/sh\n" + before.String() + in.Script(req)
	}
}

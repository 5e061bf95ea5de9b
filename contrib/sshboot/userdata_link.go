// This file creates the account of package sshlink before sshd takes logins.

package sshboot

import (
	"fmt"
	"regexp"
)

// linkAccount matches the lines with which sshlink.Script creates its account, and captures the public key.
var linkAccount = regexp.MustCompile(`(?m)^\(umask 22;u=swactor-link;.*\n.*\n.* ssh-ed25519 ([\w+/]+)'>\.ssh/authorized_keys\)$`)

// linkHook runs at each boot, so it leaves an intact key alone: a full disk would not take it again. The account gets
// a low ID, because user data that runs later may rely on 999 being free.
const linkHook = `#cloud-boothook
#!/bin/sh
useradd() { command useradd -K SYS_UID_MAX=450 -K SYS_GID_MAX=450 "$@"; }
grep -qsF %s /var/lib/swactor-link/.ssh/authorized_keys || %s
`

// withLinkHook adds a boothook if one of the parts creates the account. Scripts run last and in order, so the service's
// logins would fail for as long as the other parts take. After 11 seconds of that, sshguard bans it for two minutes.
func withLinkHook(parts []string) []string {
	for _, part := range parts {
		if account := linkAccount.FindStringSubmatch(part); account != nil {
			return append(parts, fmt.Sprintf(linkHook, account[1], account[0]))
		}
	}
	return parts
}

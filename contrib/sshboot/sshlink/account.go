// This file creates the account of the link on a machine (rules 1 and 4).

package sshlink

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/phonehome"
)

const user = "swactor-link"

// accountScript takes the forwarded port and the public key. It is terse, because vast.ai takes only 4,048 characters in all.
//
// The password "*" matches nothing, and unlike the default "!" does not make an sshd without PAM refuse the key. A key cannot have
// permitopen="none", so it names its own port. The account owns nothing but the file pid, so it cannot change these limits.
//
// Under cloud-init it runs twice, because [sshboot.Secret.UserData] copies it into a boothook. The second run must keep the ID in pid.
const accountScript = `#!/bin/sh
(umask 22;u=` + user + `;h=/var/lib/$u;useradd -r -d $h -s /bin/sh -p '*' $u;mkdir -p $h/.ssh&&cd $h||exit
echo>>pid;chown $u pid
echo 'restrict,port-forwarding,permitlisten="%[1]s",permitopen="%[1]s",command="` + endLastLogin + `" %[2]s'>.ssh/authorized_keys)
`

// endLastLogin runs in place of any command. It overwrites the file in place, so that it works on a full disk. After a reboot,
// the ID in that file may belong to another program.
const endLastLogin = `read p<pid;echo $PPID 1<>pid;grep -q sshd /proc/$p/comm&&kill $p;:`

// Script returns the Script for the configuration of a provider. It creates the account of the link, which takes about 400 bytes, and then runs
// script. That is usually [phonehome.Config.Script] of home, and must be written for /bin/sh. The error is [provisioning.ErrInvalidConfig] if
// home does not suit [Config.Home].
func Script(home phonehome.Config, script func(provisioning.CreateLeaseRequest) string) (func(provisioning.CreateLeaseRequest) string, error) {
	port, err := forwardedPort(home)
	if err != nil {
		return nil, err
	}
	if script == nil {
		return nil, fmt.Errorf("%w: sshlink: the script is nil", provisioning.ErrInvalidConfig)
	}
	return func(req provisioning.CreateLeaseRequest) string {
		public := bytes.TrimSpace(ssh.MarshalAuthorizedKey(loginKey(home.Secret, req.Key).PublicKey()))
		return fmt.Sprintf(accountScript, port, public) + strings.TrimPrefix(script(req), "#!/bin/sh\n")
	}, nil
}

// loginKey differs for each attempt, so a machine that has got the address of a dead one refuses it. Running machines have
// the result, so it cannot change.
func loginKey(secret []byte, key provisioning.ExternalKey) ssh.Signer {
	return sshboot.Secret(slices.Concat(secret, []byte(key.Token()))).LoginKey()
}

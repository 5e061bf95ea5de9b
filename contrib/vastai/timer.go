// This file lets the machine of a task end its own bill.

package vastprovisioning

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// destroySelf uses the key that vast.ai gives to each container, which is valid only for that machine.
const destroySelf = `curl -m30 -XDELETE -H"Authorization: Bearer $CONTAINER_API_KEY" "%s/api/v0/instances/$CONTAINER_ID/"`

// withTimer puts the timer before a script, if the request asks for one. A container without its key starts none, so
// that it confirms none to the service.
func (p *Provider) withTimer(req provisioning.CreateLeaseRequest, script string) (string, error) {
	timed := p.addTimer(req, script)
	if length := utf8.RuneCountInString(timed); timed != script && length > maxScript {
		return "", fmt.Errorf("%w: with the timer of its task, the script has %d characters, and vast.ai takes %d; shorten the user data",
			provisioning.ErrInvalidSpec, length, maxScript)
	}
	return timed, nil
}

// addTimer is withTimer without the limit on the length.
func (p *Provider) addTimer(req provisioning.CreateLeaseRequest, script string) string {
	const shebang = "#!/bin/sh\n"
	timer := phonehome.Timer(req, fmt.Sprintf(destroySelf, p.config.URL))
	if timer == "" {
		return script
	}
	return shebang + `[ "$CONTAINER_API_KEY" ]&&` + timer + strings.TrimPrefix(script, shebang)
}

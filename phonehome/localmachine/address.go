// This file chooses the address of a machine.

package localmachine

import (
	"fmt"
	"hash/crc32"
	"runtime"

	"github.com/swactor/provisioning"
)

// octets is how many values each part of an address takes: 1 to 254. That leaves out 127.0.0.0/16,
// where the system has its own services, and the addresses that look like a network or a broadcast.
const octets = 254

// hostOf returns the address of a machine. It depends only on the key and on Dir, so the next process
// finds the same. The attempts of a run get consecutive addresses, which repeat after 16 million. Each
// run starts somewhere else, so that two services on one computer are unlikely to meet.
func (p *Provider) hostOf(key provisioning.ExternalKey) string {
	switch {
	case !p.config.Loopback:
		return "local.invalid"
	case runtime.GOOS != "linux":
		return "127.0.0.1"
	}
	n := uint64(crc32.ChecksumIEEE([]byte(p.config.Dir+"\x00"+string(key.Run)))) + uint64(key.Attempt)
	return fmt.Sprintf("127.%d.%d.%d", 1+n/(octets*octets)%octets, 1+n/octets%octets, 1+n%octets)
}

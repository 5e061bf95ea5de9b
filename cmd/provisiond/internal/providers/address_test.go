package providers

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/contrib/sshboot"
)

func TestOnlyAPublicAddressOfEC2GCEOrAzureIsTranslated(t *testing.T) {
	const public = sshboot.PublicAddress
	for _, s := range []Settings{&EC2{Address: public}, &GCE{Address: public}, &Azure{Address: public}} {
		assert.Equal(t, Translated, RouteOf(s), "%T", s)
	}
	for _, s := range []Settings{&EC2{}, &GCE{}, &Azure{}, &Hetzner{Address: public}, &OpenStack{}, &Libvirt{}, &Local{}} {
		assert.Equal(t, Direct, RouteOf(s), "%T", s)
	}
}

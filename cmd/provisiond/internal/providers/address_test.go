package providers

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestOnlyAPublicAddressOfGCEOrAzureIsTranslated(t *testing.T) {
	for _, s := range []Settings{&GCE{}, &Azure{}} {
		assert.Equal(t, Translated, RouteOf(s, false), "%T", s)
		assert.Equal(t, Direct, RouteOf(s, true), "%T", s)
	}
	for _, s := range []Settings{&GCE{NoPublicAddress: true}, &Azure{NoPublicAddress: true}, &OpenStack{}, &Libvirt{}, &Local{}} {
		assert.Equal(t, Direct, RouteOf(s, false), "%T", s)
	}
}

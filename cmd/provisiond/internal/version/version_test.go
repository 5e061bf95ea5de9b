package version

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestABuildNamesItsVersionAndCommit(t *testing.T) {
	assert.Equal(t, "provisiond (devel)", buildOf(new(debug.BuildInfo)).String())
	info := &debug.BuildInfo{Main: debug.Module{Version: "v0.2.0"}}
	assert.Equal(t, "provisiond v0.2.0", buildOf(info).String())
	info.Settings = []debug.BuildSetting{{Key: "vcs.modified", Value: "true"}, {Key: "vcs.revision", Value: "0a1b"}}
	assert.Equal(t, "provisiond v0.2.0 0a1b+dirty", buildOf(info).String())
}

func TestThePageHasAShortCommit(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	assert.Equal(t, "provisiond (devel)", build{"(devel)", ""}.brief())
	assert.Equal(t, "provisiond v0.2.0 0123456789ab+dirty", build{"v0.2.0", commit + "+dirty"}.brief())
	assert.Equal(t, "provisiond v0.0.0-20270101000000-0123456789ab", build{"v0.0.0-20270101000000-0123456789ab", commit}.brief())
}

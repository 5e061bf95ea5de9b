//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestVersionNeedsNoFile(t *testing.T) {
	s := newSite(t)
	for _, spelling := range []string{"version", "-version", "--version"} {
		assert.Regexp(t, `^provisiond \S+.*\nbuilt with go1\..* for linux/\w+\nproviders: .*ec2 .*local .*\n$`, s.run(spelling))
	}
}

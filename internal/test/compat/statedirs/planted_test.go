//go:build linux && planted

package statedirs

import (
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/planted"
)

func TestPlanted(t *testing.T) {
	planted.Check(t,
		planted.Break{
			Name: "the store's choices of user data get another name",
			Dir:  "cmd/provisiond/internal/fleet", Old: `"provisiond/choices"`, New: `"provisiond/chosen"`,
			Run: "TestTakeover/b6ea7df5-tasks-2", Prints: `is disturbed`,
		},
		planted.Break{
			Name: "a field of the members' reports gets another name",
			Dir:  "members", Old: `form.Get("exits")`, New: `form.Get("exit_count")`,
			Run: "TestTakeover/85e4f813-cluster-1", Prints: `the service understands the scripts of the release`,
		},
	)
}

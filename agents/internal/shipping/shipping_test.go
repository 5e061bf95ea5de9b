package shipping_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/internal/shipping"
)

// Any other result would replace the machines of a group at an upgrade.
func TestTheBootStaysAsItWasReleased(t *testing.T) {
	plain := provisioning.BootSpec{Args: []string{"-c", `touch "$dir/ready" || exit`}, Env: map[string]string{"AGENTS_FILES": "the user's"}}
	require.Empty(t, shipping.DigestOf(plain))
	boot, err := shipping.Boot(plain, "abc", []string{"echo", "it's"})
	require.NoError(t, err)
	require.Equal(t, provisioning.BootSpec{
		Args: []string{"-c", `: "${PHONEHOME:?files and setup need it}"
until report install=script&&[ "$order" = run ];do sleep 1;done;eval "#$answer"
touch "$dir/ready" || exit`},
		Env: map[string]string{"AGENTS_FILES": "abc", "AGENTS_SETUP": `'echo' 'it'\''s'`},
	}, boot)
	require.Equal(t, "abc", shipping.DigestOf(boot))
}

// This file has the command version.

package cli

import (
	"context"
	"io"

	"github.com/swactor/provisioning/cmd/provisiond/internal/version"
)

// showVersion needs no file.
func showVersion(_ context.Context, in *invocation) error {
	_, err := io.WriteString(in.out, version.Details())
	return err
}

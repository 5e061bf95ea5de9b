// This file prints what plan, status and hosts answer with -json.

package cli

import (
	"encoding/json"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// printJSON prints a document that is also safe to show on a terminal.
func (in *invocation) printJSON(document any) error {
	encoder := json.NewEncoder(display.EscapeJSON(in.out))
	encoder.SetIndent("", "  ")
	return encoder.Encode(document)
}

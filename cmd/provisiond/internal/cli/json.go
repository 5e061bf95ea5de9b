// This file has the flag -json of plan, status and hosts.

package cli

import (
	"encoding/json"
	"flag"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

func jsonFlag(f *flag.FlagSet, in *invocation) {
	f.BoolVar(&in.json, "json", false, "print JSON, for scripts")
}

// printJSON prints a document that is also safe to show on a terminal.
func (in *invocation) printJSON(document any) error {
	encoder := json.NewEncoder(display.EscapeJSON(in.out))
	encoder.SetIndent("", "  ")
	return encoder.Encode(document)
}

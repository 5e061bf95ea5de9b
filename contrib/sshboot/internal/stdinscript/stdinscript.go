// Package stdinscript sends a script to a shell through its standard input. So no part of a script
// appears on a command line, which every user of the machine can read, and the login shell need not
// be a POSIX shell.
package stdinscript

import "fmt"

// Shell is the command that runs a script. It reads [Input] from its input, and
// the script reads the rest.
const Shell = `exec sh -c 'read -r n; s=$(dd ibs=1 obs=64k count="$n" 2>/dev/null); eval "$s"'`

// Input returns the input for [Shell] that runs a script. The braces make the
// script one command, so that a truncated script does not run at all.
func Input(script string) string {
	script = "{\n" + script + "\n}"
	return fmt.Sprintf("%d\n%s", len(script), script)
}

//go:build unix && scripts

package localmachine_test

// Example needs curl, so it runs from here. A build tag on its own file would hide it from the documentation.
func Example_run() {
	Example()
	// Output:
	// ready: 2
	// left: 0
}

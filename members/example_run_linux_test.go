//go:build scripts

package members_test

// ExampleTask needs curl, so it runs from here. A build tag on its own file would hide it from the documentation.
func ExampleTask_run() {
	ExampleTask()
	// Output:
	// share 0 of 2
	// share 1 of 2
	// status: 0 billed: 0
}

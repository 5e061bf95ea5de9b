// Package stack measures what a service runs: a Controller with boltstore, a journal,
// lists, follows, checks, metrics and the status page. It runs in virtual time, which
// only tests can, so its tests print the lines of a benchmark. `make bench ONLY=stack`
// compares two sizes. To profile one case:
//
//	go test -run TestStack/restart -nodes 10000 -cpuprofile cpu.out
package stack

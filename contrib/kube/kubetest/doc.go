// Package kubetest runs an operator of package kube against an API server in memory. In a bubble of testing/synctest, a test
// takes it through hours of crashes and outages in a moment:
//
//	server := kubetest.New(t, scheme, &Fleet{})
//	replica := server.Start(func(mgr manager.Manager) error { return setUp(mgr, config) })
//	server.Confirm(config)
//	err := server.Create(ctx, fleet)
//	time.Sleep(10 * time.Minute)
//	ready := server.Ready(fleet)
//
// The provider is a fakebackend.Backend, or [Machines] for an operator whose groups have a Program.
//
// The server is the fake client of controller-runtime, with UIDs, generations and watches. It validates no schema, checks no
// permissions, and has no garbage collector. Package controlplane starts a real one.
package kubetest

// Package jobsystems tests package agents against real servers of Slurm and Gitea. Run it with
// make e2e ONLY=agents. It needs root, the Debian packages in testdata/packages, and gitea.
//
// Each test runs in network, process, mount and host name namespaces of its own. They have no
// route out, and all their processes end with the test. The server and the service listen on a
// bridge in there. Machines are those of phonehome/localmachine, each with a link to that bridge.
//
// The tests named TestProvisiond run the binary of cmd/provisiond, with machines from testdata/bin/rent.
// One of them also needs PostgreSQL, and one moto_server.
//
// Slurm is real at both ends. Gitea's runner is a stand-in that speaks the runner's protocol.
package jobsystems

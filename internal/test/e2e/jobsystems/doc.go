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
// The tests named TestQueue run its examples for RQ, Celery and Prometheus, with local machines. They are a
// suite of their own, make e2e ONLY=queues, which needs only the packages in testdata/queues.
//
// Slurm is real at both ends. Gitea's runner is a stand-in that speaks the runner's protocol.
package jobsystems

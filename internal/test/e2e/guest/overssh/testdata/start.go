// Start is built against a release. It starts an agent and a job on a machine. Its
// arguments are the address, the user, the secret and the job.
package main

import (
	"context"
	"log"
	"os"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

func main() {
	backend, err := sshboot.New(struct{ sshboot.Provider }{}, sshboot.Config{Secret: sshboot.Secret(os.Args[3])})
	if err != nil {
		log.Fatal(err)
	}
	joined := make(chan struct{})
	req := provisioning.StartBootstrapRequest{
		Key:      provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1},
		Endpoint: provisioning.SSHEndpoint{Host: os.Args[1], Port: 22},
		Spec:     provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{SSHUser: os.Args[2], StartSwactorCommand: "agent"}},
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) {
			switch o.Kind {
			case provisioning.SwactorJoined:
				close(joined)
			case provisioning.BootstrapFailed:
				log.Fatal(o.Reason)
			}
		}},
	}
	if _, err := backend.StartBootstrap(context.Background(), req); err != nil {
		log.Fatal(err)
	}
	<-joined
	if err := backend.Work(context.Background(), sshboot.Attempt{Key: req.Key, Spec: req.Spec, Endpoint: &req.Endpoint}, os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

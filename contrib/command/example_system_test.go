//go:build unix

package commandprovisioning_test

import (
	"context"
	"fmt"
	"log"

	"github.com/swactor/provisioning/contrib/command"
)

// Read the length of a queue. Give the system to [agents.New], and the group scales with it.
func ExampleNewSystem() {
	system, err := commandprovisioning.NewSystem(commandprovisioning.SystemConfig{
		Survey: []string{"echo", "2.5"}, // for a list in Redis: redis-cli -e llen jobs
	})
	if err != nil {
		log.Fatal(err)
	}
	survey, err := system.Survey(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(survey.Waiting)
	// Output: 3
}

// This file shows the logs of machines as events of their object.

package kube

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/phonehome"
)

const (
	// maxLogEvents is the number of machines whose logs one action shows.
	maxLogEvents = 10

	// logWait is a little more than the default interval of package phonehome. A machine sends its log with its next report.
	logWait = 12 * time.Second

	// maxLogTail leaves room for the name of the machine in the note of an event.
	maxLogTail = maxNote - 200
)

// showLogs emits the end of the log of each of the latest machines of a group.
func (s *syncer) showLogs(ctx context.Context, c clusters.Cluster, group string) error {
	if err := checkGroup(c, group); err != nil {
		return err
	}
	if s.term.home == nil || s.term.home.logs == nil {
		return refuse("only a backend of package phonehome collects logs")
	}
	inGroup := c.InGroup(provisioning.NodeGroupID(group))
	s.term.home.logs.Read(inGroup, nil) // This asks the machines for their logs.
	if !sleep(ctx, logWait) {
		return context.Cause(ctx)
	}

	logs := slices.DeleteFunc(s.term.home.logs.Read(inGroup, nil), func(log phonehome.Log) bool { return len(log.Text) == 0 })
	if len(logs) == 0 {
		return refuse("no machine of the group %q has sent a log", group)
	}
	for _, log := range logs[max(0, len(logs)-maxLogEvents):] {
		tail := log.Text[max(0, len(log.Text)-maxLogTail):]
		s.fleets.emit(s.tracked, corev1.EventTypeNormal, "MachineLog", formatMachines(log.Key)+":\n"+strings.TrimSpace(string(tail)))
	}
	return nil
}

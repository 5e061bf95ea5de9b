//go:build proof

// This file plays the stories about programs and tasks at a service that reloads, as provisiond does.

package judge

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

const handedOver incident = "hand-over to the next controller"

func TestProp_ReloadsDuringChanges(t *testing.T) {
	played := judge(t, withReloads(changeStories), length{full: 300, short: 3})
	played.hasCases(perStory(1), handedOver)
}

func TestProp_ReloadsDuringTasks(t *testing.T) {
	played := judge(t, withReloads(boundStories), length{full: 300, short: 3})
	played.hasCases(perStory(1), handedOver)
}

// withReloads also puts a reload of the same file between any two steps.
func withReloads(stories *rapid.Generator[story]) *rapid.Generator[story] {
	return rapid.Map(stories, func(s story) story {
		var steps []step
		for _, next := range s.steps {
			reload := step{incident: "deploy", wait: next.wait / 2, lasts: time.Duration(next.pick%9) * time.Second}
			next.wait -= reload.wait
			steps = append(steps, reload, next)
		}
		s.steps, s.cluster.reloads = steps, true
		return s
	})
}

// handOver closes the controller, and lets another succeed it after a gap. If that takes too long, the process is killed.
func (p *process) handOver(gap time.Duration) {
	w := p.world
	p.close(gap)
	w.after(time.Second, func() {
		if status := p.controller.Status(); !p.dead && !status.Running && status.Executor.Running == 0 {
			w.predecessor = p.controller
			w.verdict.seen[handedOver]++
			p.die(gap)
		}
	})
}

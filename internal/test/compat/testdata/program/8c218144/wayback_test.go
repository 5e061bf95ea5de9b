// This file follows "Go back with provisiond" in docs/upgrade.md. Change both together.

package compat

import (
	"strings"
	"syscall"
	"testing"
)

const (
	untouchedQuorum = `  vault: {count: 1, membership: quorum, command: ["@dir/member"], healthCommand: ["true"]}` + "\n"
	changedQuorum   = `  db: {count: 1, membership: quorum, command: [sh, -c, 'TOKEN=$MODE exec @dir/member'], healthCommand: ["true"], env: {MODE: safe}}` + "\n"
	laterGroup      = `  web: {count: 1, command: ["@dir/member"]}` + "\n"
)

func TestWayBack(t *testing.T) {
	const head = "version: 2\n" + labHead
	l := newLab(t, head+untouchedQuorum)
	l.start(l.release)
	l.expect(0, l.release, "wait")
	l.accept("vault-0")
	l.stop(syscall.SIGTERM)

	t.Log("the checkout rents a database, and changes it in place under version 3")
	l.configure(head + untouchedQuorum + changedQuorum)
	l.start(l.checkout)
	l.expect(0, l.checkout, "wait")
	disk := l.awaitReady(l.checkout, "db").Machine.ID
	l.configure(strings.NewReplacer("version: 2", "version: 3", "safe", "risky").Replace(head + untouchedQuorum + changedQuorum + laterGroup))
	l.expect(0, l.checkout, "reload")
	l.awaitStart("db-0", 2, "token=risky")
	l.awaitReady(l.checkout, "web")

	t.Log("steps 1 to 3: the earlier version, the first program of each quorum, and a new variable for the other group")
	l.configure(head + untouchedQuorum + changedQuorum + strings.Replace(laterGroup, "}", `, env: {BACK: "1"}}`, 1))

	t.Log("step 4: reload and wait, but not for the half hour in which the rollout could still halt")
	l.expect(0, l.checkout, "reload")
	l.expect(0, l.checkout, "wait")
	l.assert(len(l.starts("db-0")) == 3, "wait has waited for the first program")
	l.awaitStart("db-0", 3, "token=safe")

	t.Log("step 5: reload until the store has only this file")
	l.await("the earlier files are gone", func() bool {
		return !strings.Contains(l.expect(0, l.checkout, "reload"), "The store keeps an earlier file")
	})
	l.accept("db-0", "web-0")
	l.assert(l.steady["db-0"].machine == disk, "the database has its first machine")

	t.Log("step 6: the release plans, and takes over")
	l.stop(syscall.SIGTERM)
	plan := l.expect(1, l.release, "plan") // as always while the service is stopped
	l.assert(strings.Contains(plan, "The file has not changed"), "the release accepts the store:\n"+plan)
	l.start(l.release)
	l.expect(0, l.release, "wait")
	l.expectSteady()
	l.crash("db-0")
	l.awaitStart("db-0", 4, "token=safe")
}

// This file fetches the end of the agent's log from machines that boot, and keeps it if they fail.

package phonehome

import (
	"io"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/bootlog"
)

const (
	// logAnswer asks a machine for the end of its log. Only a script that reports the size of its log gets it.
	logAnswer = "log"
	// logType is the Content-Type of the request that brings it.
	logType = "application/x-phonehome-log"
	// maxOldLogs is the number of machines whose logs outlast them.
	maxOldLogs = 100
)

// oldLog is that of a machine that is gone.
type oldLog struct {
	key  provisioning.ExternalKey
	text string
}

// BootLog returns the end of the agent's log if the attempt still boots or has failed to; see
// [Config.BootLogs]. Otherwise it returns "". The text has at most 4 KiB of UTF-8, and no control
// characters but line feeds. The logs of the last 100 machines that are gone stay in memory.
//
// A boot is good, and its log dropped, once the agent has created the file "ready". Under a scaler the
// agent has to come online, and a crash before its first job counts as a failed boot too. The machine's
// credential and the variables that a scaler has handed out are blanked. That covers values of four bytes
// or more, and any twelve bytes of a longer one.
func (b *Backend) BootLog(key provisioning.ExternalKey) string {
	token := key.Token()
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := b.nodes[token]; n != nil && n.log != nil {
		return n.log.Text()
	}
	if i := slices.IndexFunc(b.oldLogs, func(old oldLog) bool { return old.key == key }); i >= 0 {
		return b.oldLogs[i].text
	}
	return ""
}

// collectLog begins to collect the log of a machine that this process has rented. The machines of
// an earlier process send none, because only that one knew the secrets to hide. The caller holds mu.
func (b *Backend) collectLog(n *node) {
	if b.config.BootLogs && n.log == nil {
		n.log = bootlog.New(b.config.Credential(n.key)[provisioning.TokenLength+1:]) // the token before it is public
	}
}

// asksForLog reports whether to answer a report with logAnswer. The machine then sends its log and
// repeats the report. That one always gets its order, so a log that does not arrive holds nothing up.
func (n *node) asksForLog(r report) bool {
	if n.isStray(r) {
		return false
	}
	if r.state == ready {
		n.log.Ready()
	}
	if n.askedAtSize == 0 && n.log.Lacks(r.logSize) {
		n.askedAtSize = r.logSize
		return true
	}
	n.askedAtSize = 0
	return false
}

// takeLog reads the end of a log, and drops it unless the backend has just asked for it.
func (b *Backend) takeLog(token string, body io.Reader) error {
	end, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	var log *bootlog.Log
	var size int64
	b.mu.Lock()
	if n := b.nodes[token]; n != nil && n.askedAtSize > 0 {
		log, size = n.log, n.askedAtSize
	}
	b.mu.Unlock()
	log.Take(string(end), size)
	return nil
}

// keepLog keeps the log of a machine that is about to go. The caller holds mu.
func (b *Backend) keepLog(n *node) {
	if text := n.log.Text(); text != "" {
		b.oldLogs = append(b.oldLogs, oldLog{n.key, text})
		b.oldLogs = slices.Delete(b.oldLogs, 0, max(0, len(b.oldLogs)-maxOldLogs))
	}
}

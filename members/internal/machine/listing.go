// This file remembers which list a machine has been sent, and with which addresses its command runs (M1, M3).

package machine

// Listing is what a machine has been told about its peers.
type Listing struct {
	sent    string // the version in its last answer
	dropped bool
	ranWith string
	permit  permit // that it has not confirmed yet
}

// permit is an answer that may restart a command.
type permit struct {
	version string
	needed  string // the addresses that it had
}

// IsDropped reports whether the machine lacks the list of its last answer, as when its disk is full.
func (l *Listing) IsDropped() bool { return l.dropped }

// Sent returns the version in the last answer.
func (l *Listing) Sent() string { return l.sent }

// RanWith returns the addresses of the needed groups with which the machine is known to have got the order run.
func (l *Listing) RanWith() string { return l.ranWith }

func (l *Listing) RunWith(needed string) { l.ranWith = needed }

// Permit notes an answer that may restart the command with these addresses.
func (l *Listing) Permit(version, needed string) { l.permit = permit{version, needed} }

// ConfirmPermit takes the version that the machine has, which shows whether that answer has arrived.
func (l *Listing) ConfirmPermit(have string) {
	if l.permit.version != "" && have == l.permit.version {
		l.ranWith, l.permit = l.permit.needed, permit{}
	}
}

func (l *Listing) noteAnswer(version string) { l.sent = version }

func (l *Listing) noteReport(r *Report) { l.dropped = l.sent != "" && r.Have != l.sent }

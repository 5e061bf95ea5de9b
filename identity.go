// This file defines the ids, and the tokens and names that a provider gets.

package provisioning

import (
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"hash"
	"strconv"
	"strings"
)

// The identifiers are distinct string types, so that a lease cannot be passed
// as a session. The library parses only LogicalNodeID.
type (
	// RunID names a cluster from its first shape to its teardown. Two runs never
	// share resources. With a [Store], each process continues under the same RunID.
	// Without one, do not reuse a RunID unless [Config.FirstAttempt] is above every
	// earlier attempt.
	RunID string
	// NodeGroupID names a group of equal slots within a run.
	NodeGroupID string
	// RoleID says what the nodes of a group are for. The library does not
	// interpret it.
	RoleID string
	// ProviderKind names the provider of a group. The library does not
	// interpret it; a backend routes on it.
	ProviderKind string
	// LogicalNodeID names a slot: "{group}-{index}". See [NewLogicalNodeID].
	LogicalNodeID string
	// ProviderLeaseID is the provider's ID of a rented machine.
	ProviderLeaseID string
	// SwactorID names the agent process that joined the swarm from a node.
	SwactorID string
	// BootstrapSessionID names one bootstrap session of one attempt.
	BootstrapSessionID string
)

// NodeAttemptID names one incarnation of a slot. The first is 1 (or
// [Config.FirstAttempt]); 0 means none. A number is never reused within a run,
// even after its slot has been removed.
type NodeAttemptID uint64

// OperationID names one dispatched operation. Sequence starts at 1 in every
// attempt and is never reused.
type OperationID struct {
	Attempt  NodeAttemptID `json:"attempt"`
	Sequence uint64        `json:"sequence"`
}

// String returns "attempt/sequence".
func (id OperationID) String() string {
	return strconv.FormatUint(uint64(id.Attempt), 10) + "/" + strconv.FormatUint(id.Sequence, 10)
}

// NewLogicalNodeID returns the name of slot index of group. Different (group,
// index) pairs have different names, because an index has no leading zero and
// no hyphen.
func NewLogicalNodeID(group NodeGroupID, index int) LogicalNodeID {
	return LogicalNodeID(string(group) + "-" + strconv.Itoa(index))
}

// split returns the group and the index in the name of a slot. ok is false if
// the name is not one that NewLogicalNodeID returns for a valid index.
func (id LogicalNodeID) split() (group NodeGroupID, index int, ok bool) {
	hyphen := strings.LastIndexByte(string(id), '-')
	digits := id[hyphen+1:]
	if hyphen < 0 || len(digits) == 0 || len(digits) > maxIndexDigits || digits[0] == '0' && len(digits) > 1 {
		return "", 0, false
	}
	for i := range len(digits) {
		digit := digits[i] - '0'
		if digit > 9 {
			return "", 0, false
		}
		index = index*10 + int(digit)
	}
	return NodeGroupID(id[:hyphen]), index, index < maxIndex
}

// compareSlots orders slots by group, then by index as a number: w-9 comes
// before w-10.
func compareSlots(groupA NodeGroupID, indexA int, groupB NodeGroupID, indexB int) int {
	return cmp.Or(cmp.Compare(groupA, groupB), cmp.Compare(indexA, indexB))
}

// ExternalKey identifies an attempt to the provider. Every operation of an
// attempt, retries included, carries the same key, and no other attempt uses it
// (B1, B8).
//
// The text forms below are stable: all releases return the same text for the
// same key. Otherwise an upgrade would lose the machines of a running cluster.
// They contain no secrets (B9).
type ExternalKey struct {
	Run     RunID         `json:"run"`
	Node    LogicalNodeID `json:"node"`
	Attempt NodeAttemptID `json:"attempt"`
}

const (
	// TokenLength is the length of every token: a letter and 26 characters of
	// base32, which hold 130 bits. It fits an EC2 ClientToken (64), GCE, RFC
	// 1035, Kubernetes and Hetzner labels (63) and Nova tags (60).
	TokenLength = 27
	// MinNameLength is the smallest limit that [ExternalKey.Name] accepts.
	MinNameLength = TokenLength

	tokenLetter  = "k"
	hashDomain   = "swactor-provisioning/v1"
	purposeKey   = "key"
	purposeRun   = "run"
	purposeExtra = "extra"
)

var tokenEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// Token returns the key as text matching ^[a-z][a-z2-7]{26}$.
func (k ExternalKey) Token() string { return tokenText(k.hash(purposeKey, "")) }

// TokenFor returns a token for a side resource of the attempt, such as a disk,
// an address or a key pair. It differs from Token and from the token of every
// other purpose.
func (k ExternalKey) TokenFor(purpose string) string {
	return tokenText(k.hash(purposeExtra, purpose))
}

// UUID returns the key as an RFC 9562 version 8 UUID, for providers that
// require one, such as libvirt. It is derived from the same hash as Token.
func (k ExternalKey) UUID() string {
	sum := k.hash(purposeKey, "")
	sum[6] = sum[6]&0x0f | 0x80 // version 8: custom bits
	sum[8] = sum[8]&0x3f | 0x80 // variant of RFC 9562
	text := hex.EncodeToString(sum[:16])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}

// Name returns a readable name of at most limit bytes: run, slot and attempt,
// then the whole token. Only the readable part is shortened. The name is an RFC
// 1035 label: a letter first, then a-z, 0-9 and single hyphens. Name returns ""
// if limit is below [MinNameLength].
func (k ExternalKey) Name(limit int) string {
	if limit < MinNameLength {
		return ""
	}
	token := k.Token()
	words := plainWords(string(k.Run) + "-" + string(k.Node) + "-" + strconv.FormatUint(uint64(k.Attempt), 10))
	if room := max(limit-TokenLength-1, 0); len(words) > room {
		words = strings.TrimRight(words[:room], "-")
	}
	if words == "" {
		return token
	}
	return words + "-" + token
}

// Labels returns labels that identify the machine at a provider without request
// tokens. The caller owns the map. It holds:
//
//   - prefix+"run": [RunToken] of the run
//   - prefix+"token": Token; match on this one
//   - prefix+"name": Name(63)
//   - prefix+"attempt": the attempt in decimal
//
// Every value is a valid label value at GCE, Kubernetes and Hetzner.
func (k ExternalKey) Labels(prefix string) map[string]string {
	return map[string]string{
		prefix + "run":     RunToken(k.Run),
		prefix + "token":   k.Token(),
		prefix + "name":    k.Name(63),
		prefix + "attempt": strconv.FormatUint(uint64(k.Attempt), 10),
	}
}

// Label returns the key as text from which [RunID.ParseLabel] returns it. A [Lister] needs
// that. It holds the RunToken, the attempt and the name of the slot, with hyphens in
// between. If the slot has a short name in lower case, the text is a valid label
// value everywhere.
func (k ExternalKey) Label() string {
	return RunToken(k.Run) + "-" + strconv.FormatUint(uint64(k.Attempt), 10) + "-" + string(k.Node)
}

// ParseLabel is the inverse of [ExternalKey.Label]. It returns false if label
// does not belong to this run.
func (run RunID) ParseLabel(label string) (ExternalKey, bool) {
	rest, ours := strings.CutPrefix(label, RunToken(run)+"-")
	digits, node, _ := strings.Cut(rest, "-")
	attempt, err := strconv.ParseUint(digits, 10, 64)
	key := ExternalKey{run, LogicalNodeID(node), NodeAttemptID(attempt)}
	if !ours || err != nil || node == "" || key.Label() != label {
		return ExternalKey{}, false
	}
	return key, true
}

// RunToken returns a token that all resources of a run share. Use it to list or
// delete them.
func RunToken(run RunID) string {
	h := sha256.New()
	writeField(h, hashDomain)
	writeField(h, purposeRun)
	writeField(h, string(run))
	var sum [sha256.Size]byte
	h.Sum(sum[:0])
	return tokenText(sum)
}

func (k ExternalKey) hash(kind, purpose string) [sha256.Size]byte {
	h := sha256.New()
	writeField(h, hashDomain)
	writeField(h, kind)
	writeField(h, purpose)
	writeField(h, string(k.Run))
	writeField(h, string(k.Node))
	writeNumber(h, uint64(k.Attempt))
	var sum [sha256.Size]byte
	h.Sum(sum[:0])
	return sum
}

// writeField hashes the length of a text and the text, so that different lists
// of fields never produce the same bytes.
func writeField(h hash.Hash, s string) {
	writeNumber(h, uint64(len(s)))
	h.Write([]byte(s))
}

func writeNumber(h hash.Hash, n uint64) {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], n)
	h.Write(b[:])
}

func tokenText(sum [sha256.Size]byte) string {
	return tokenLetter + strings.ToLower(tokenEncoding.EncodeToString(sum[:])[:TokenLength-1])
}

// plainWords converts s to lower-case letters, digits and single hyphens. The
// first byte of the result is a letter. The last may be a hyphen.
func plainWords(s string) string {
	var b strings.Builder
	for i := range len(s) {
		c := s[i]
		switch {
		case 'A' <= c && c <= 'Z':
			c += 'a' - 'A'
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		default:
			c = '-'
		}
		if c == '-' && (b.Len() == 0 || b.String()[b.Len()-1] == '-') {
			continue
		}
		if b.Len() == 0 && c <= '9' {
			b.WriteByte('n')
		}
		b.WriteByte(c)
	}
	return b.String()
}

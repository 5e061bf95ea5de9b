// This file defines the head of a store, and the format of its Secret.

package secretstore

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
)

// format is the latest version of the Secrets. Raise it for a change that an earlier release would misread.
const format = 1

// These keys of the Secrets cannot change.
const (
	stateKey = "state" // of the head: a headState as JSON
	logKey   = "log"   // of the head: the changes since the last segment
	pieceKey = "piece" // of a piece: a part of a segment

	// pieceLabel has the Founded of the store to which a piece belongs.
	pieceLabel = "provisioning.swactor.io/store"
)

// A headState says who owns a store, and where its records are.
type headState struct {
	Format int `json:"format"`

	// Founded is the UID that the head had when it was first opened. It is empty until then.
	Founded types.UID `json:"founded,omitempty"`

	// UID is the one that the head had at its last write. The API server gives a restored head another.
	UID types.UID `json:"uid,omitempty"`

	// Owner is random for each opening, and empty once that has been closed. Lease is the length that the owner relies on.
	Owner string        `json:"owner,omitempty"`
	Lease time.Duration `json:"lease,omitempty"`

	// Sequence grows with each write. It shows a standby that the owner is alive, and the owner that etcd has been restored.
	Sequence uint64 `json:"sequence,omitempty"`

	// WentBack gets another random value whenever the head is found with an older state than it has had under the same UID.
	WentBack string `json:"wentBack,omitempty"`

	// Segments has the names of the pieces of each segment, the oldest first.
	Segments [][]string `json:"segments,omitempty"`
}

// A head is the Secret that each commit updates.
type head struct {
	secret *corev1.Secret
	state  headState
}

// readHead returns an error of the API server, [provisioning.ErrStoreCorrupt] or [provisioning.ErrStoreVersion].
func readHead(ctx context.Context, config Config) (head, error) {
	h := head{secret: new(corev1.Secret)}
	if err := config.Reader.Get(ctx, config.Key, h.secret); err != nil {
		return head{}, err
	}
	if err := json.Unmarshal(h.secret.Data[stateKey], &h.state); err != nil {
		return head{}, fmt.Errorf("%w: the secret %s has no readable state: %w", provisioning.ErrStoreCorrupt, config.Key, err)
	}
	if h.state.Format > format {
		return head{}, fmt.Errorf("%w: the secret %s has the format %d", provisioning.ErrStoreVersion, config.Key, h.state.Format)
	}
	return h, nil
}

// createHead creates the head of a store that has never been opened.
func createHead(ctx context.Context, config Config) (head, error) {
	empty := head{secret: &corev1.Secret{Namespace: config.Key.Namespace, Name: config.Key.Name}}
	h := empty.with(headState{Format: format}, nil)
	return h, config.Writer.Create(ctx, h.secret)
}

// with returns the next version of a head. It keeps the resource version, which makes its update conditional.
func (h head) with(state headState, log []byte) head {
	text, err := json.Marshal(state)
	if err != nil {
		panic(fmt.Sprintf("secretstore: no JSON for a head: %v", err))
	}
	secret := &corev1.Secret{ObjectMeta: *h.secret.ObjectMeta.DeepCopy(), Type: h.secret.Type}
	secret.Data = map[string][]byte{stateKey: text, logKey: log}
	return head{secret, state}
}

func (h head) log() []byte { return h.secret.Data[logKey] }

// mayHaveOwner reports whether a process may still be acting on the store. A head that is new or restored may have taken
// the place of one whose owner has yet to notice.
func (h head) mayHaveOwner() bool { return h.state.Owner != "" || h.state.UID != h.secret.UID }

// A heartbeat changes whenever an owner writes the head, but not when somebody else labels or annotates it.
type heartbeat struct {
	uid      types.UID
	owner    string
	sequence uint64
}

func (h head) heartbeat() heartbeat { return heartbeat{h.secret.UID, h.state.Owner, h.state.Sequence} }

func pieceSelector(founded types.UID) client.MatchingLabels {
	return client.MatchingLabels{pieceLabel: string(founded)}
}

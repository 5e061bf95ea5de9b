// This file takes a store over.

package secretstore

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
)

// ConfirmAnnotation lets a new store be opened, if the head has it with its own UID as the value. No manifest and no backup
// can give that answer in advance.
const ConfirmAnnotation = "provisioning.swactor.io/confirm-new"

// KindAnnotation has the kind of the objects whose records a store holds. The first owner sets it on the head.
const KindAnnotation = "provisioning.swactor.io/kind"

// Config says where a store is. All fields are required.
type Config struct {
	Reader client.Reader // must not read from a cache
	Writer client.Writer
	Key    client.ObjectKey // of the head
	Kind   string           // see KindAnnotation

	// Lease is how long others wait after the last write of this process before they take the store over.
	Lease time.Duration
}

// An UnconfirmedError means that a store is new, and lacks the [ConfirmAnnotation]. A first installation looks just like the
// loss of all records, so only a person can say that an empty store is right.
type UnconfirmedError struct {
	UID types.UID // of the head
}

func (e *UnconfirmedError) Error() string {
	return fmt.Sprintf("secretstore: the store is new, and lacks the annotation %s=%s", ConfirmAnnotation, e.UID)
}

// An OtherKindError means that the [KindAnnotation] of a store differs from that of the Config. Objects of two kinds may have
// the same name, and would then share a cluster.
type OtherKindError struct {
	Kind string // of the store
}

func (e *OtherKindError) Error() string {
	return fmt.Sprintf("secretstore: the store belongs to the kind %.300q", e.Kind)
}

// An Opener watches a store until it can take it over. It compares no clocks with other processes: a lease is over once the
// Opener has seen the head stand still for the length of that lease. It is not safe for concurrent use.
type Opener struct {
	config Config

	seen   heartbeat
	seenAt time.Time // when seen was first read

	// reached is the highest sequence that the head with the UID of seen is known to have had.
	reached uint64

	// last is the store that Open has last returned, or nil. It may have written more than the Opener has seen.
	last *Store

	// missingAt is when a head that had been seen was first found to be missing, or zero.
	missingAt time.Time
}

// NewOpener returns an Opener that has not yet seen the store.
func NewOpener(config Config) *Opener { return &Opener{config: config} }

// Open takes the store over, and creates its head if there is none. It does not wait, so repeat it after
// [provisioning.ErrInUse]. The other errors are an [*UnconfirmedError], an [*OtherKindError], [provisioning.ErrStoreCorrupt],
// [provisioning.ErrStoreVersion], and those of the API server.
func (o *Opener) Open(ctx context.Context) (*Store, error) {
	h, err := o.observe(ctx)
	if err != nil {
		return nil, err
	}
	isNew := h.state.Founded == ""
	if isNew && h.secret.Annotations[ConfirmAnnotation] != string(h.secret.UID) {
		return nil, &UnconfirmedError{UID: h.secret.UID}
	}
	kind := h.secret.Annotations[KindAnnotation]
	if kind != "" && kind != o.config.Kind {
		return nil, &OtherKindError{Kind: kind}
	}
	mayHaveOwner := h.mayHaveOwner() || h.state.Sequence < o.reached
	if mayHaveOwner && time.Since(o.seenAt) < max(h.state.Lease, o.config.Lease) {
		return nil, provisioning.ErrInUse
	}
	if isNew {
		h.state.Founded = h.secret.UID
	}

	// The pieces are listed before the takeover, so none of the unused ones can be from a later owner.
	stored, unused, err := readContents(ctx, o.config, h)
	if err != nil {
		return nil, o.explain(ctx, h, err)
	}
	witnesses, witnessed, err := readWitnesses(ctx, o.config, h.state)
	if err != nil {
		return nil, err
	}
	o.reached = max(o.reached, witnessed)
	return o.takeOver(ctx, h, stored, append(witnesses, unused...))
}

// observe reads or creates the head, and notes whether it has changed.
func (o *Opener) observe(ctx context.Context) (head, error) {
	h, err := readHead(ctx, o.config)
	if apierrors.IsNotFound(err) {
		if o.awaitsRestore() {
			return head{}, provisioning.ErrInUse
		}
		h, err = createHead(ctx, o.config)
	}
	if err != nil {
		return head{}, asInUse(err)
	}
	o.missingAt = time.Time{}
	o.noteSequence(h)
	if h.heartbeat() != o.seen {
		o.seen = h.heartbeat()
		o.seenAt = time.Now()
	}
	return h, nil
}

// noteSequence brings o.reached up to date with a head that has just been read.
func (o *Opener) noteSequence(h head) {
	if h.secret.UID != o.seen.uid {
		o.reached = 0
	}
	if o.last != nil && o.last.uid == h.secret.UID {
		o.reached = max(o.reached, o.last.confirmed.Load())
	}
	o.reached = max(o.reached, h.state.Sequence)
}

// awaitsRestore is for a head that is missing. A restore first deletes the old one, and would fail if a new one took its place
// at once.
func (o *Opener) awaitsRestore() bool {
	if o.missingAt.IsZero() {
		o.missingAt = time.Now()
	}
	return o.seen != heartbeat{} && time.Since(o.missingAt) < o.config.Lease/2
}

// explain does not call a store corrupt if another process has just replaced the segments that h names.
func (o *Opener) explain(ctx context.Context, h head, failure error) error {
	now, err := readHead(ctx, o.config)
	switch {
	case err != nil:
		return err
	case now.heartbeat() != h.heartbeat():
		return provisioning.ErrInUse
	}
	return failure
}

func (o *Opener) takeOver(ctx context.Context, h head, stored contents, unused []string) (*Store, error) {
	state := h.state
	state.Format = format
	state.UID = h.secret.UID
	state.Owner = rand.Text()
	state.Lease = o.config.Lease
	if state.Sequence < o.reached {
		state.WentBack = rand.Text()
	}
	state.Sequence = o.reached + 1

	next := h.with(state, h.log())
	metav1.SetMetaDataAnnotation(&next.secret.ObjectMeta, KindAnnotation, o.config.Kind)
	sentAt := time.Now()
	if err := o.config.Writer.Update(ctx, next.secret); err != nil {
		return nil, asInUse(err)
	}
	s := &Store{
		config:    o.config,
		uid:       state.UID,
		place:     placeOf(state),
		lease:     newLease(o.config.Lease, sentAt),
		turn:      make(chan struct{}, 1),
		head:      next,
		sequence:  state.Sequence,
		writtenAt: sentAt,
		contents:  stored,
		garbage:   unused,
	}
	s.confirmed.Store(state.Sequence)
	o.last = s
	s.collectGarbage(ctx) // An owner that cannot lead makes no further write, and its witnesses would pile up.
	s.renewing.Go(s.keepLease)
	return s, nil
}

// placeOf takes each restored head for a backup, because nothing says how old it is.
func placeOf(state headState) provisioning.Place {
	place := provisioning.Place{Location: "the secret with the UID " + string(state.UID), BackupMark: state.WentBack}
	if state.UID != state.Founded {
		place.BackupMark += string(state.UID)
	}
	return place
}

// asInUse recognizes that another process has won a race for the head.
func asInUse(err error) error {
	if apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) {
		return provisioning.ErrInUse
	}
	return err
}

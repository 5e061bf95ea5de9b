// This file has the cases of CheckStore.

package fakebackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

var storeCases = []storeCase{
	{"empty", "a new store has no records, and a commit may have no changes", func(k *storeKit) error {
		return k.commit(nil)
	}},
	{"write-and-delete", "a change replaces the value, and a nil Value deletes the key, even if it does not exist", func(k *storeKit) error {
		return k.commit(
			[]provisioning.Record{recordOf("a", "first"), recordOf("b", "1"), recordOf("c", "1")},
			[]provisioning.Record{recordOf("a", "2"), {Key: "b"}, {Key: "c"}, {Key: "never"}},
			[]provisioning.Record{recordOf("b", "3"), {Key: "c"}})
	}},
	{"same-key", "changes take effect in order, so the last change of a key counts", func(k *storeKit) error {
		return k.commit([]provisioning.Record{recordOf("a", "1"), {Key: "b"}, recordOf("c", "1"), {Key: "a"}, recordOf("b", "1"), recordOf("c", "2")})
	}},
	{"empty-value", "only a nil Value deletes a key; an empty one is stored", func(k *storeKit) error {
		return k.commit([]provisioning.Record{recordOf("a", "")})
	}},
	{"exact-keys", "keys contain names that users choose: keep and compare them byte by byte", func(k *storeKit) error {
		var changes []provisioning.Record
		for i, key := range []string{"n", "n/a", "n/A", "n/a ", "n/a-1", "n//a", "n/%", "n/_", `n/'"\`, "n/\u00e4", "n/a\u0308", "n/\x00\xff", strings.Repeat("n", 500)} {
			changes = append(changes, recordOf(key, fmt.Sprint(i)))
		}
		return k.commit(changes, []provisioning.Record{{Key: "n"}, {Key: "n/a"}, {Key: "n/%"}})
	}},
	{"binary-value", "a value may have any bytes", func(k *storeKit) error {
		value := make([]byte, 257) // with a zero at both ends
		for i := range value {
			value[i] = byte(i)
		}
		return k.commit([]provisioning.Record{{Key: "a", Value: value}})
	}},
	{"large-values", "one record holds the whole shape, and the size of a commit has no limit", func(k *storeKit) error {
		return k.commit(numberedRecords(3, strings.Repeat("0123456789", 100_000)))
	}},
	{"many-records", "a commit may change every node, and Load yields each record once", func(k *storeKit) error {
		all := numberedRecords(manyRecords, "1")
		return k.commit(all, deletionsOf(all[manyRecords/2:]))
	}},
	{"reused-buffers", "Commit must not keep the slice or the values", func(k *storeKit) error {
		changes := numberedRecords(1, "1")
		if err := k.commit(changes); err != nil {
			return err
		}
		clear(changes[0].Value)
		clear(changes)
		return k.verify()
	}},
	{"load-stops", "when the caller leaves the loop, Load stops and releases what it holds", checkLoadStops},
	{"load-canceled", "a Load that cannot yield all records ends with an error; otherwise machines are forgotten", checkLoadCanceled},
	{"commit-interrupted", "Commit returns nil only if all changes are stored; after an error, a first part of them may be", checkCommitInterrupted},
	{"commit-after-error", "the store works after a failed commit, which must not take effect after a later one", checkCommitAfterError},
	{"in-use", "a store serves one driver at a time, and refuses a second one with ErrInUse", checkInUse},
	{"fenced", "after a takeover, commits of the old owner change nothing and return ErrFenced", checkFenced},
}

// manyRecords is more than most databases take in a batch or return in a page.
const manyRecords = 2500

// commitLimits end a commit of manyRecords before it begins, and at several points on its way.
var commitLimits = []time.Duration{0, time.Millisecond, 5 * time.Millisecond, 25 * time.Millisecond}

func recordOf(key, value string) provisioning.Record {
	return provisioning.Record{Key: key, Value: []byte(value)}
}

// numberedRecords returns n records that are not in the order of their keys.
func numberedRecords(n int, value string) (records []provisioning.Record) {
	for i := range n {
		records = append(records, recordOf(fmt.Sprint("node/w-", n-i), value))
	}
	return records
}

func deletionsOf(records []provisioning.Record) (changes []provisioning.Record) {
	for _, record := range records {
		changes = append(changes, provisioning.Record{Key: record.Key})
	}
	return changes
}

func checkLoadStops(k *storeKit) error {
	if err := k.commit(numberedRecords(3, "1")); err != nil {
		return err
	}
	for range 20 { // to use up a pool of connections
		yields := 0
		k.store.Load(k.ctx)(func(provisioning.Record, error) bool { yields++; return false })
		if yields != 1 {
			return fmt.Errorf("the store called yield %d times, although the first call returned false", yields)
		}
	}
	return k.commit(numberedRecords(3, "2"))
}

func checkLoadCanceled(k *storeKit) error {
	if err := k.commit(numberedRecords(manyRecords, "1")); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(k.ctx)
	defer cancel()
	for range 2 { // ctx ends during the first Load, and before the second
		loaded, failed := 0, false
		for _, err := range k.store.Load(ctx) {
			if failed {
				return errors.New("the sequence went on after an error")
			}
			loaded, failed = loaded+1, err != nil
			cancel()
		}
		if !failed && loaded != manyRecords {
			return fmt.Errorf("a canceled Load yielded %d of %d records and no error", loaded, manyRecords)
		}
	}
	return nil
}

// commitWithin reports whether the store confirms a commit that has a time limit.
func (k *storeKit) commitWithin(limit time.Duration, changes []provisioning.Record) bool {
	ctx, stop := context.WithTimeout(k.ctx, limit)
	defer stop()
	return k.store.Commit(ctx, changes) == nil
}

func checkCommitInterrupted(k *storeKit) error {
	for _, limit := range commitLimits {
		value := limit.String()
		confirmed := k.commitWithin(limit, numberedRecords(manyRecords, value))
		if err := k.reopen(); err != nil {
			return err
		}
		got, err := k.load()
		if err != nil {
			return err
		}
		for _, change := range numberedRecords(manyRecords, value) {
			if !confirmed && got[change.Key] != value {
				break
			}
			k.want[change.Key] = value
		}
		if err := k.verify(); err != nil {
			return fmt.Errorf("after a commit with a time limit of %v (confirmed: %t): %w", limit, confirmed, err)
		}
	}
	return nil
}

func checkCommitAfterError(k *storeKit) error {
	for _, limit := range commitLimits {
		changes := numberedRecords(manyRecords, "1")
		k.commitWithin(limit, changes) // either outcome is allowed
		if err := k.commit(deletionsOf(changes)); err != nil {
			return err
		}
	}
	return nil
}

func checkInUse(k *storeKit) error {
	switch second, err := k.Open(k.ctx); {
	case err == nil:
		return errors.Join(errors.New("the store was opened a second time"), closeStore(second))
	case !errors.Is(err, provisioning.ErrInUse):
		return fmt.Errorf("the error of a second Open does not wrap ErrInUse: %w", err)
	}
	return k.commit(numberedRecords(1, "1"))
}

func checkFenced(k *storeKit) error {
	if k.Expire == nil {
		return errors.New("the case needs StoreSubject.Expire: set it, or name the case in the call of CheckStore to skip it")
	}
	if err := k.commit([]provisioning.Record{recordOf("a", "1")}); err != nil {
		return err
	}
	if err := k.Expire(); err != nil {
		return fmt.Errorf("taking the store from its owner: %w", err)
	}
	next, err := k.Open(k.ctx)
	if err != nil {
		return fmt.Errorf("opening the store after Expire: %w", err)
	}
	old := k.store
	k.store = next
	err = old.Commit(k.ctx, []provisioning.Record{{Key: "a"}, recordOf("b", "1")})
	leased, isLeased := old.(provisioning.LeasedStore)
	isStillLeased := isLeased && leased.Context().Err() == nil
	closeStore(old) // it may report the takeover, but must not release the store
	switch {
	case !errors.Is(err, provisioning.ErrFenced):
		return fmt.Errorf("a commit of the old owner returned %v", err)
	case isStillLeased:
		return errors.New("the Context of the old owner has not ended")
	}
	return checkInUse(k)
}

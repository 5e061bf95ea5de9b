// This file settles the files of a program that Ship has packed before the scaler had a store; see checkout.Packed.Settle.

package agents

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/internal/shipping"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/internal/format/checkout"
)

// shipments outlast a term.
type shipments struct {
	mu        sync.Mutex
	memos     core.MemoSource // nil until a controller is made
	log       *slog.Logger
	unsettled []*checkout.Packed
	settledAs map[string]string // the final digests, by those that Ship has returned
}

// add settles files at once if it can, and otherwise when a controller is made.
func (s *shipments) add(files *checkout.Packed, group provisioning.NodeGroupID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case files.IsSettled():
		return nil
	case s.memos == nil:
		s.unsettled = append(s.unsettled, new(*files))
		return nil
	}
	return s.settle(files, group)
}

// settle returns an error of the store, or why the files are refused. The caller holds mu.
func (s *shipments) settle(files *checkout.Packed, group provisioning.NodeGroupID) error {
	memos, err := s.memos()
	if err != nil {
		return err
	}
	shipped := files.Archive.Digest()
	if err := files.Settle(archive.Stored(memos, group), s.log.With("group", group)); err != nil {
		return fmt.Errorf("%w: the files of group %q cannot be packed: %w", provisioning.ErrInvalidConfig, group, err)
	}
	if s.settledAs == nil {
		s.settledAs = make(map[string]string)
	}
	s.settledAs[shipped] = files.Archive.Digest()
	return nil
}

// settleShipments is called before each controller is made.
func (s *Scaler) settleShipments(config *provisioning.ControllerConfig, memos core.MemoSource) error {
	all := s.shipments
	all.mu.Lock()
	defer all.mu.Unlock()
	all.memos, all.log = memos, cmp.Or(config.Logger, slog.Default())
	for len(all.unsettled) > 0 {
		files := all.unsettled[0]
		if err := all.settle(files, s.config.Group); err != nil {
			return err
		}
		s.offers.add(files.Archive)
		all.unsettled = all.unsettled[1:]
	}
	if laterDefaults := config.Defaults; all.settledAs != nil {
		config.Defaults = func(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
			if spec = s.withSettledFiles(spec); laterDefaults != nil {
				return laterDefaults(spec)
			}
			return spec
		}
	}
	return nil
}

// withSettledFiles returns a spec of any group with the final digest of its files.
func (s *Scaler) withSettledFiles(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	s.shipments.mu.Lock()
	defer s.shipments.mu.Unlock()
	if digest, isKnown := s.shipments.settledAs[shipping.DigestOf(spec.Boot)]; isKnown && spec.GroupID == s.config.Group {
		spec.Boot = shipping.WithDigest(spec.Boot, digest)
	}
	return spec
}

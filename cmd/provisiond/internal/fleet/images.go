// This file turns the references to images in a file, such as "self/runner-*", into IDs.
//
// The controller sees only IDs, so a newer image is an ordinary rollout. A reference is looked up by a reload, and
// by a start or a takeover with a changed file. So a crash replaces no machine. The store keeps the results, and they
// stay in force if a later look-up fails.

package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
)

const (
	// imagesMemo has the PinnedImages of the file in force as JSON. It is absent if that has no reference.
	imagesMemo = "provisiond/images"
	// refreshPatience limits the look-up of an image that the store knows, because it may delay a takeover.
	refreshPatience = 10 * time.Second
)

// ErrUnresolved marks a file that cannot be applied until a provider answers.
var ErrUnresolved = errors.New("cannot be looked up")

// imageResolver is a provider that takes references to images. It returns an ID as it is, without a call. Its
// error wraps ErrInvalidSpec if there is no such image.
type imageResolver interface {
	ResolveImage(ctx context.Context, reference string) (string, error)
}

// imageKey is a reference together with the Place of its provider, because each region has its own IDs.
type imageKey string

func (f *Fleet) imageKey(offer config.Offer) imageKey {
	return imageKey(fmt.Sprintf("%s (%s)", offer.Image, f.File.Providers[offer.Provider].Place))
}

// pinnedImage is the result of a look-up.
type pinnedImage struct {
	ID  string `json:"id"` // empty if it has failed, and the store has no earlier result
	err error  // why it has failed, with the line of the file
}

// PinnedImages has the ID of each reference in a file.
type PinnedImages map[imageKey]pinnedImage

// resolveImages looks up each reference that is not settled already. After a failure it takes the stored ID.
func (f *Fleet) resolveImages(ctx context.Context, settled, stored PinnedImages) PinnedImages {
	offers := make(map[imageKey]config.Offer)
	for _, g := range slices.Backward(f.File.Groups) { // so a message has the line of the first
		for _, offer := range g.Offers() {
			offers[f.imageKey(offer)] = offer
		}
	}
	pinned := make(PinnedImages)
	var mu sync.Mutex
	var asking sync.WaitGroup
	for key, offer := range offers {
		resolver, resolves := f.images[offer.Provider].(imageResolver)
		if !resolves {
			continue
		}
		asking.Go(func() {
			image, isSettled := settled[key]
			if !isSettled {
				image = f.resolveImage(ctx, resolver, offer, stored[key].ID)
			}
			mu.Lock()
			defer mu.Unlock()
			if image.ID != offer.Image {
				pinned[key] = image
			}
		})
	}
	asking.Wait()
	return pinned
}

func (f *Fleet) resolveImage(ctx context.Context, resolver imageResolver, offer config.Offer, storedID string) pinnedImage {
	patience := reloadPatience
	if storedID != "" {
		patience = refreshPatience
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch id, err := resolver.ResolveImage(ctx, offer.Image); {
	case err == nil:
		return pinnedImage{ID: id}
	case storedID != "":
		return pinnedImage{storedID, f.File.Errorf(offer.ImageKey, "stays %s until the next reload, because it cannot be looked up: %w", storedID, err)}
	case errors.Is(err, provisioning.ErrInvalidSpec):
		return pinnedImage{err: f.File.Errorf(offer.ImageKey, "%w", err)}
	default:
		return pinnedImage{err: f.File.Errorf(offer.ImageKey, "%w: %w; check the credentials, their permissions, and that this host reaches the provider", ErrUnresolved, err)}
	}
}

// pinImages replaces the references in the spec of a group. Each alternative gets an ID of its own, because it
// may inherit the reference and be in another region.
func (f *Fleet) pinImages(g *config.Group, spec *provisioning.NodeGroupSpec) {
	spec.Capacity.Alternatives = slices.Clone(spec.Capacity.Alternatives)
	for i, offer := range g.Offers() {
		switch image, isPinned := f.Pinned[f.imageKey(offer)]; {
		case !isPinned:
		case len(spec.Capacity.Alternatives) == 0:
			spec.Shape.Image = image.ID
		default:
			spec.Capacity.Alternatives[i].Shape.Image = image.ID
		}
	}
}

// Findings warns of each image that keeps its stored ID, and fails for each that has none.
func (p PinnedImages) Findings() (found []findings.Finding) {
	for _, key := range slices.Sorted(maps.Keys(p)) {
		if image := p[key]; image.err != nil {
			found = append(found, findings.Finding{Subject: findings.Subject(key), Err: image.err, Fails: image.ID == ""})
		}
	}
	return found
}

// Missing returns an error if a reference has no ID, so that the file cannot be applied.
func (p PinnedImages) Missing() error { return findings.NewFailures(p.Findings(), nil) }

// changesFrom has a line for each reference whose ID is new.
func (p PinnedImages) changesFrom(stored PinnedImages) string {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(p)) {
		if was, is := stored[key].ID, p[key].ID; was == "" {
			fmt.Fprintf(&text, "The image %s is %s.\n", key, is)
		} else if was != is {
			fmt.Fprintf(&text, "The image %s changes from %s to %s.\n", key, was, is)
		}
	}
	return text.String()
}

// memo returns the change that stores the IDs, or deletes the memo if there are none.
func (p PinnedImages) memo() provisioning.Record {
	record := provisioning.Record{Key: imagesMemo}
	if len(p) > 0 {
		record.Value, _ = json.Marshal(p) // it has only strings
	}
	return record
}

// This file remembers the hosts that cannot start containers.

package vastprovisioning

import (
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"
)

// hostID identifies a computer that somebody rents out, which vast.ai calls a machine. It may have several offers.
type hostID int64

const (
	// avoidFor is how long a broken host is avoided. Its offers stay among the cheapest, because nobody keeps them.
	avoidFor = 3 * time.Hour
	// maxExcuses is how many failed starts of one image are blamed on their hosts while no newer machine has started with it.
	// Docker's message does not always tell whose fault it is, and a bad image still has to halt its rollout.
	maxExcuses = 6
)

// aboutImage matches the reasons for a failed start that lie in the image: its program or its user does not exist.
// A driver that is too old and another architecture are none of them, because hosts differ in both.
var aboutImage = regexp.MustCompile(`(?i)\bexec: |unable to find user`)

// hosts remembers the recent failed starts that were blamed on their hosts. The zero value is ready for use.
type hosts struct {
	mu       sync.Mutex
	failures map[int64]*failedStart // by the ID of the instance
	stalls   stalls
}

type failedStart struct {
	host  hostID
	image string
	at    time.Time
	// rentedAt is the time of vast.ai, and is compared only with that of other instances.
	rentedAt unixTime
	// imageWorks is set once an instance has been seen that vouches for the image.
	imageWorks bool
}

// isClearedBy reports whether an instance shows that the image can start. One that was rented earlier does not. It
// may have the spec from before a rollout that has kept the image, and has changed the disk, the GPU or the variables.
func (f *failedStart) isClearedBy(i instance) bool {
	return i.Status == "running" && i.Image == f.image && i.RentedAt >= f.rentedAt
}

// judge learns from a list, and sets hostIsBroken for each of its instances whose failed start is blamed on the host.
func (h *hosts) judge(list []instance) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.failures, func(_ int64, f *failedStart) bool { return time.Since(f.at) > avoidFor })
	for _, f := range h.failures {
		f.imageWorks = f.imageWorks || slices.ContainsFunc(list, f.isClearedBy)
	}
	for n := range list {
		i := &list[n]
		i.isStuck = h.stalls.observe(*i)
		if !i.cannotStart() || aboutImage.MatchString(i.Message) {
			continue
		}
		if h.failures[i.ID] == nil && h.excuses(i.Image) < maxExcuses {
			if h.failures == nil {
				h.failures = make(map[int64]*failedStart)
			}
			h.failures[i.ID] = &failedStart{host: i.Host, image: i.Image, at: time.Now(), rentedAt: i.RentedAt}
		}
		i.hostIsBroken = h.failures[i.ID] != nil
	}
}

// excuses returns how many failed starts of an image were blamed on their hosts since it was last seen running.
func (h *hosts) excuses(image string) (n int) {
	for _, f := range h.failures {
		if f.image == image && !f.imageWorks {
			n++
		}
	}
	return n
}

// withoutBroken returns the offers whose hosts have not failed recently.
func (h *hosts) withoutBroken(all []offer) []offer {
	h.mu.Lock()
	defer h.mu.Unlock()
	broken := make(map[hostID]bool)
	for _, f := range h.failures {
		if f.host != 0 && time.Since(f.at) <= avoidFor {
			broken[f.host] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(o offer) bool { return broken[o.Host] })
}

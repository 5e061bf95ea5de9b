package backend

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"github.com/swactor/provisioning/examples/sshfleet/internal/atomicfile"
	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
)

// Record is the file with the claims of a run. A claim is recorded before it is made.
// So after a crash, a create is repeated on the same host, and the inventory must
// have all hosts that may have a claim.
type Record struct {
	path   string
	mu     sync.Mutex
	places map[string]string // the [inventory.Host.Place] of each claim, by its token
}

// ReadRecord reads a record. It is empty if there is no file.
func ReadRecord(path string) (*Record, error) {
	r := &Record{path: path, places: make(map[string]string)}
	err := atomicfile.ReadJSON(path, &r.places)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return r, err
}

// Place returns the place of the host that may have a claim, or "".
func (r *Record) Place(token string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.places[token]
}

// set records where a claim may be. The place "" means nowhere.
func (r *Record) set(token, place string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.places[token] == place {
		return nil
	}
	r.places[token] = place
	if place == "" {
		delete(r.places, token)
	}
	err := atomicfile.WriteJSON(r.path, r.places)
	if err != nil {
		delete(r.places, token)
	}
	return err
}

// check returns an error if a host with a claim is not in the inventory. It forgets
// the claims of hosts that are gone.
func (r *Record) check(all []*inventory.Host) error {
	gone := make(map[string]bool)
	for _, h := range all {
		gone[h.Place()] = h.Gone
	}
	for token, place := range r.places {
		lost, listed := gone[place]
		if !listed {
			return fmt.Errorf("sshfleet: the fleet uses host %s, which is not in this inventory\n"+
				"Correct the inventory. If the host no longer exists, keep its entry and add: gone: true", place)
		}
		if lost {
			delete(r.places, token)
		}
	}
	return nil
}

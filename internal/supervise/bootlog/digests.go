// This file recognizes the secrets of earlier processes, whose values are stored nowhere.
//
// A digest is that of a whole line of a secret, or of a long word in it. It must not be that of each piece which a Filter
// looks for: pieces overlap, so a known beginning such as "postgres://" would give the rest away, byte by byte.

package bootlog

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// The limits on the digests of one secret, and of a file. The oldest go first.
const maxParts, maxDigests = 256, 4096

// digest describes a part of a secret. Later releases have to read its JSON form.
type digest struct {
	Name   string `json:"name"`
	Length int    `json:"length"`
	Sum    byte   `json:"sum"` // of its bytes, so that a search has to hash only few places
	Salt   string `json:"salt"`
	SHA256 []byte `json:"sha256"` // of the salt and the part
}

func newDigest(name, part string) digest {
	salt := rand.Text()
	hash := sha256.Sum256([]byte(salt + part))
	return digest{name, len(part), runningSums(part)[len(part)], salt, hash[:]}
}

func (d *digest) matches(part string) bool {
	if len(part) != d.Length {
		return false
	}
	hash := sha256.Sum256([]byte(d.Salt + part))
	return bytes.Equal(hash[:], d.SHA256)
}

// runningSums returns the sum of the bytes before each position.
func runningSums(text string) []byte {
	sums := make([]byte, len(text)+1)
	for i := range len(text) {
		sums[i+1] = sums[i] + text[i]
	}
	return sums
}

// partsOf returns the lines of a secret, and the words that a program may print alone, such as the password in a URL.
func partsOf(value string) (parts []string) {
	for line := range strings.FieldsFuncSeq(value, endsLine) {
		if line = strings.TrimSpace(plain(line)); len(line) >= minSecret {
			parts = append(parts, line)
		}
		for word := range strings.FieldsFuncSeq(line, func(r rune) bool { return strings.ContainsRune(` "',:;=&@`, r) }) {
			if len(word) >= piece && word != line {
				parts = append(parts, word)
			}
		}
	}
	return parts[:min(len(parts), maxParts)]
}

// digestIndex has digests by their Length and their Sum. It is read-only.
type digestIndex map[int]*[256][]digest

// Digests finds secrets by the digests in a file. The zero value and nil find none. It is safe for concurrent use, and a
// search never waits for the disk.
type Digests struct {
	updating sync.Mutex
	index    atomic.Pointer[digestIndex]
}

// Update reads the file, and adds the values of the variables that it lacks. It leaves a damaged file alone.
func (d *Digests) Update(path string, variables map[string]string) error {
	d.updating.Lock()
	defer d.updating.Unlock()
	all, err := readDigests(path)
	if err != nil {
		return err
	}
	hasNew := false
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		for _, part := range partsOf(variables[name]) {
			if !slices.ContainsFunc(all, func(known digest) bool { return known.matches(part) }) {
				all, hasNew = append(all, newDigest(name, part)), true
			}
		}
	}
	all = all[max(0, len(all)-maxDigests):]
	index := make(digestIndex)
	for _, one := range all {
		if index[one.Length] == nil {
			index[one.Length] = new([256][]digest)
		}
		index[one.Length][one.Sum] = append(index[one.Length][one.Sum], one)
	}
	if d.index.Store(&index); !hasNew {
		return nil
	}
	return writeDigests(path, all)
}

// find returns the parts of secrets in the output of a machine, with the name of each.
func (d *Digests) find(output string) map[string]string {
	if d == nil {
		return nil
	}
	index := d.index.Load()
	if index == nil || len(*index) == 0 {
		return nil
	}
	text := plain(output)
	sums, found := runningSums(text), make(map[string]string)
	for length, bySum := range *index {
		for end := length; end <= len(text); end++ {
			for _, candidate := range bySum[sums[end]-sums[end-length]] {
				if part := text[end-length : end]; candidate.matches(part) {
					found[strings.Clone(part)] = candidate.Name
				}
			}
		}
	}
	return found
}

func readDigests(path string) (all []digest, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if json.Unmarshal(text, &all) != nil || slices.ContainsFunc(all, func(d digest) bool { return d.Length < minSecret }) {
		return nil, fmt.Errorf("%s is damaged; delete it", path)
	}
	return all, nil
}

// writeDigests gives each draft its own name, because a standby may share the file.
func writeDigests(path string, all []digest) error {
	draft, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if err = errors.Join(json.NewEncoder(draft).Encode(all), draft.Sync(), draft.Close()); err == nil {
		err = os.Rename(draft.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(draft.Name()))
	}
	return nil
}

// Recognize makes [Log.SecretsIn] look for the secrets of the digests.
func (l *Log) Recognize(d *Digests) { l.change(func() { l.digests = d }) }

// SecretsIn is like [Log.Secrets], but first learns the secrets that it recognizes in an output of the machine. From then
// on, their pieces are blanked too.
func (l *Log) SecretsIn(output string) map[string]string {
	var digests *Digests
	l.change(func() { digests = l.digests })
	for part, name := range digests.find(output) {
		l.change(func() {
			if _, isKnown := l.secrets[part]; !isKnown {
				l.secrets[part] = name
			}
		})
	}
	return l.Secrets()
}

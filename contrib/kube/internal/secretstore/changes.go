// This file encodes a log or a segment.

package secretstore

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
)

// changes are values by their keys. A nil value deletes its key.
type changes map[string][]byte

func (all changes) size() (n int) {
	for key, value := range all {
		n += len(key) + len(value)
	}
	return n
}

// compressors spares each commit the megabyte that a new compressor allocates.
var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// The byte after each key says whether a value follows.
const (
	deleted byte = iota
	present
)

// encode writes each key, a byte, and the value if there is one. Keys and values follow their lengths. gzip adds a checksum.
func (all changes) encode() []byte {
	plain := make([]byte, 0, all.size()+8*len(all))
	for _, key := range slices.Sorted(maps.Keys(all)) {
		plain = appendField(plain, []byte(key))
		if value := all[key]; value == nil {
			plain = append(plain, deleted)
		} else {
			plain = appendField(append(plain, present), value)
		}
	}

	var text bytes.Buffer
	compressor := compressors.Get().(*gzip.Writer)
	defer compressors.Put(compressor)
	compressor.Reset(&text)
	_, err := compressor.Write(plain)
	err = errors.Join(err, compressor.Close())
	if err != nil {
		panic(fmt.Sprintf("secretstore: compressing in memory: %v", err))
	}
	return text.Bytes()
}

// decode takes an empty text for no changes.
func decode(text []byte) (changes, error) {
	all := make(changes)
	if len(text) == 0 {
		return all, nil
	}
	decompressor, err := gzip.NewReader(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	rest, err := io.ReadAll(decompressor)
	if err != nil {
		return nil, err
	}

	for len(rest) > 0 {
		key, afterKey, ok := cutField(rest)
		if !ok || len(afterKey) == 0 {
			return nil, io.ErrUnexpectedEOF
		}
		rest = afterKey[1:]
		var value []byte
		if afterKey[0] == present {
			value, rest, ok = cutField(rest)
		}
		if !ok {
			return nil, io.ErrUnexpectedEOF
		}
		all[string(key)] = bytes.Clone(value)
	}
	return all, nil
}

func appendField(text, field []byte) []byte {
	return append(binary.AppendUvarint(text, uint64(len(field))), field...)
}

func cutField(text []byte) (field, rest []byte, ok bool) {
	length, n := binary.Uvarint(text)
	if n <= 0 || length > uint64(len(text)-n) {
		return nil, nil, false
	}
	return text[n:][:length], text[n:][length:], true
}

// Package codec writes and reads records of numbered fields.
package codec

import "encoding/binary"

// Fields writes or reads the numbered fields of a record. One function does both
// for each type, so they cannot disagree. Zero values are not written. A number is
// never used again for something else.
type Fields struct {
	Bytes   []byte
	Reading bool
	*values      // when reading
	Bad     bool // a value does not fit its field
}

// maxField is above the number of every field.
const maxField = 128

// values has the values of a record by the numbers of their fields.
type values struct {
	numbers [maxField]uint64
	texts   [maxField][]byte
}

// Parse parses a record. It skips fields with unknown numbers.
func Parse(text []byte) (_ *Fields, ok bool) {
	f := &Fields{Reading: true, values: new(values)}
	for len(text) > 0 {
		tag, n := binary.Uvarint(text)
		if n <= 0 {
			return nil, false
		}
		text = text[n:]
		v, n := binary.Uvarint(text)
		if n <= 0 {
			return nil, false
		}
		text = text[n:]
		id, isText := tag>>1, tag&1 == 1
		if isText && v > uint64(len(text)) {
			return nil, false
		}
		switch {
		case isText && id < maxField:
			f.texts[id] = text[:v]
		case id < maxField:
			f.numbers[id] = v
		}
		if isText {
			text = text[v:]
		}
	}
	return f, true
}

// Number writes or reads an integer.
func Number[T ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int64](f *Fields, id uint64, v *T) {
	if f.Reading {
		*v = T(f.numbers[id])
		f.Bad = f.Bad || uint64(*v) != f.numbers[id]
	} else if *v != 0 {
		f.Bytes = binary.AppendUvarint(binary.AppendUvarint(f.Bytes, id<<1), uint64(*v))
	}
}

// Bool writes or reads a bool.
func Bool(f *Fields, id uint64, v *bool) {
	var n uint8
	if *v {
		n = 1
	}
	Number(f, id, &n)
	if f.Reading { // others may read the node while it is written
		*v = n == 1
	}
}

// Text writes or reads a string.
func Text[T ~string](f *Fields, id uint64, v *T) {
	if f.Reading {
		*v = T(f.texts[id])
	} else if *v != "" {
		f.Bytes = binary.AppendUvarint(binary.AppendUvarint(f.Bytes, id<<1|1), uint64(len(*v)))
		f.Bytes = append(f.Bytes, *v...)
	}
}

// Peek returns the text of a field that was read.
func (f *Fields) Peek(id uint64) string { return string(f.texts[id]) }

// HasAny reports whether a field from first to last was read.
func (f *Fields) HasAny(first, last uint64) bool {
	for id := first; id <= last; id++ {
		if f.numbers[id] != 0 || len(f.texts[id]) > 0 {
			return true
		}
	}
	return false
}

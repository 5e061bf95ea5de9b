package boltstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"io"
	"os"
	"strconv"

	"github.com/swactor/provisioning"
)

// A store is a bbolt file with one bucket. The first record of the bucket is the
// format number. The stamp follows, from format 2 and the first commit on; see
// place.go. All other records are the driver's, with a prefix before the
// key, because bbolt allows no empty key. Each value begins with a checksum.
//
// A later format must keep the bucket, the format record and its checksum, and
// no bucket may come before this one. Otherwise this version calls the file
// corrupt and cannot name its format.
const (
	bucketName   = "provisioning"
	formatKey    = "format"
	recordPrefix = "r"
	stampKey     = "place"
	format       = "2"
	firstFormat  = "1"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

// seal returns value with the checksum of key and value before it.
func seal(key, value []byte) []byte {
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(value)), checksum(key, value)), value...)
}

// The file format of bbolt, from go.etcd.io/bbolt/internal/common at v1.5.1.
// Numbers are in the byte order of the machine.
const (
	headerSize  = 16 // of a page: number uint64, kind uint16, elements uint16, overflow pages uint32
	elementSize = 16 // in a branch: offset, key size uint32, page uint64; in a leaf: flags, offset, key size, value size uint32

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10

	bucketFlag = 0x01 // of an element in a leaf
	bucketSize = 16   // of the value of such an element: root page, sequence uint64

	metaMagic   = 0xED0CDAED
	metaVersion = 2
	minPageSize = 1024
)

var order = binary.NativeEndian

// meta is the part of bbolt's two meta pages that read needs. bbolt writes them
// in turn. The one with the higher transaction number is in force.
type meta struct {
	pageSize                    uint32
	root, freelist, pages, txid uint64
}

// reader reads a bbolt file without bbolt.
//
// bbolt trusts its file, which has no checksums on data pages. On a damaged page
// it may read other memory, follow a cycle forever, lose records, or overwrite
// pages that are in use. bbolt's own check does not prevent this, because it
// uses the same code. So this package reads and checks the file itself, and uses
// bbolt to write.
type reader struct {
	ctx      context.Context
	file     io.ReaderAt
	path     string
	pageSize int64
	used     []bool // by page number
	stamp    stamp
}

// read calls visit for each of the driver's records, in order of their keys. It
// checks the whole file, and returns its stamp. The key and the value stay valid.
func read(ctx context.Context, file *os.File, visit func(key, value []byte)) (stamp, error) {
	info, err := file.Stat()
	if err != nil {
		return stamp{}, err
	}
	r := &reader{ctx: ctx, file: file, path: file.Name()}
	err = r.read(info.Size(), visit)
	return r.stamp, err
}

func skipRecord(_, _ []byte) {}

func (r *reader) read(size int64, visit func(key, value []byte)) error {
	if size == 0 {
		return r.corrupt("the file is empty")
	}
	m, err := r.meta(0)
	if err != nil {
		return err
	}
	r.pageSize = int64(m.pageSize)
	second, err := r.meta(r.pageSize)
	if err != nil {
		return err
	}
	if second.txid == m.txid {
		return r.corrupt("the two meta pages are of the same transaction")
	}
	if second.txid > m.txid {
		m = second
	}
	if r.pageSize < minPageSize || m.pages > uint64(size/r.pageSize) {
		return r.corrupt("the file has %d bytes, but should have %d pages of %d bytes", size, m.pages, r.pageSize)
	}
	r.used = make([]bool, m.pages)

	buckets := &tree{reader: r, visit: func(page uint64, flags uint32, name, value []byte) error {
		if flags != bucketFlag || string(name) != bucketName {
			return r.corrupt("page %d: unknown bucket %.100q; the file may belong to another program", page, name)
		}
		return r.bucket(page, value, visit)
	}}
	if err := buckets.page(m.root); err != nil {
		return err
	}
	return r.freelist(m.freelist)
}

// meta reads a meta page. bbolt would ignore a damaged one and use the other,
// which silently undoes the last commit. A crash does not damage a meta page,
// because it is smaller than a sector.
func (r *reader) meta(offset int64) (meta, error) {
	var b [64]byte
	if _, err := r.file.ReadAt(b[:], offset+headerSize); err != nil && err != io.EOF {
		return meta{}, err
	}
	sum := fnv.New64a()
	sum.Write(b[:56]) // returns no error
	if order.Uint32(b[:]) != metaMagic || order.Uint32(b[4:]) != metaVersion || order.Uint64(b[56:]) != sum.Sum64() {
		return meta{}, r.corrupt("the meta page at byte %d is damaged, or this is no bbolt file", offset)
	}
	return meta{order.Uint32(b[8:]), order.Uint64(b[16:]), order.Uint64(b[32:]), order.Uint64(b[40:]), order.Uint64(b[48:])}, nil
}

// bucket reads the bucket of the driver. Its value begins with the number of its
// root page. The number is 0 for a small bucket, whose only page follows in the
// value.
func (r *reader) bucket(page uint64, value []byte, visit func(key, value []byte)) error {
	if len(value) < bucketSize || (order.Uint64(value) == 0) != (len(value) >= bucketSize+headerSize) {
		return r.corrupt("page %d: the bucket is damaged", page)
	}
	root, inline := order.Uint64(value), value[bucketSize:]
	first := true
	records := &tree{reader: r, visit: func(page uint64, flags uint32, key, value []byte) error {
		if flags != 0 || len(value) < 4 || binary.BigEndian.Uint32(value) != checksum(key, value[4:]) {
			return r.corrupt("page %d: the record %.100q is damaged", page, key)
		}
		value = value[4:]
		if first {
			first = false
			return r.format(page, key, value)
		}
		if string(key) == stampKey {
			return r.takeStamp(page, value)
		}
		if key[0] != recordPrefix[0] {
			return r.corrupt("page %d: unknown record %.100q", page, key)
		}
		visit(key[1:], value)
		return nil
	}}
	if root != 0 {
		return records.page(root)
	}
	return records.elements(page, inline)
}

func (r *reader) format(page uint64, key, value []byte) error {
	found, err := strconv.ParseUint(string(value), 10, 64)
	if string(key) != formatKey || err != nil {
		return r.corrupt("page %d: the format record is missing", page)
	}
	if string(value) != format && string(value) != firstFormat {
		return fmt.Errorf("%w: %s has format %d, this version of boltstore reads up to format %s", provisioning.ErrStoreVersion, r.path, found, format)
	}
	return nil
}

func (r *reader) takeStamp(page uint64, value []byte) error {
	var ok bool
	if r.stamp, ok = parseStamp(value); !ok {
		return r.corrupt("page %d: the record %q is damaged", page, stampKey)
	}
	return nil
}

// freelist checks that no free page is in use, because bbolt will overwrite it.
func (r *reader) freelist(id uint64) error {
	p, err := r.load(id)
	if err != nil {
		return err
	}
	count, ids := uint64(order.Uint16(p[10:])), p[headerSize:]
	if count == 0xFFFF { // the first number is the real count
		count, ids = order.Uint64(ids), ids[8:]
	}
	if order.Uint16(p[8:]) != freelistPage || count > uint64(len(ids)/8) {
		return r.corrupt("page %d: the list of free pages is damaged", id)
	}
	for ; count > 0; count, ids = count-1, ids[8:] {
		if err := r.use(order.Uint64(ids)); err != nil {
			return err
		}
	}
	return nil
}

// load returns a page with its overflow pages.
func (r *reader) load(id uint64) ([]byte, error) {
	if err := r.ctx.Err(); err != nil {
		return nil, err
	}
	if err := r.use(id); err != nil {
		return nil, err
	}
	p := make([]byte, r.pageSize)
	if _, err := r.file.ReadAt(p, int64(id)*r.pageSize); err != nil {
		return nil, err
	}
	if order.Uint64(p) != id {
		return nil, r.corrupt("page %d: the header is damaged", id)
	}
	overflow := uint64(order.Uint32(p[12:]))
	if overflow == 0 {
		return p, nil
	}
	for i := range overflow {
		if err := r.use(id + 1 + i); err != nil {
			return nil, err
		}
	}
	p = make([]byte, int64(1+overflow)*r.pageSize)
	_, err := r.file.ReadAt(p, int64(id)*r.pageSize)
	return p, err
}

// use checks that a page is in the file and has no other use. This also finds
// cycles.
func (r *reader) use(id uint64) error {
	if id < 2 || id >= uint64(len(r.used)) { // 0 and 1 are the meta pages
		return r.corrupt("there is a reference to page %d, but data pages are 2 to %d", id, len(r.used)-1)
	}
	if r.used[id] {
		return r.corrupt("page %d has two uses", id)
	}
	r.used[id] = true
	return nil
}

func (r *reader) corrupt(text string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", provisioning.ErrStoreCorrupt, r.path, fmt.Sprintf(text, args...))
}

// tree reads a B+ tree and calls visit for each element of its leaves.
type tree struct {
	*reader
	visit func(page uint64, flags uint32, key, value []byte) error

	last   []byte // the key read last
	branch bool   // last is from a branch
}

func (t *tree) page(id uint64) error {
	p, err := t.load(id)
	if err != nil {
		return err
	}
	return t.elements(id, p)
}

func (t *tree) elements(id uint64, p []byte) error {
	kind, count := order.Uint16(p[8:]), int(order.Uint16(p[10:]))
	data := headerSize + count*elementSize
	if kind != leafPage && kind != branchPage || count == 0 || data > len(p) {
		return t.corrupt("page %d: the header is damaged", id)
	}
	rest := p[data:]
	for at := headerSize; at < data; at += elementSize {
		var flags, offset, keySize, valueSize uint32
		if e := p[at:]; kind == leafPage {
			flags, offset, keySize, valueSize = order.Uint32(e), order.Uint32(e[4:]), order.Uint32(e[8:]), order.Uint32(e[12:])
		} else {
			offset, keySize = order.Uint32(e), order.Uint32(e[4:])
		}
		// bbolt leaves no gaps. A gap means that the count is wrong and records are
		// missing.
		if int64(at)+int64(offset) != int64(len(p)-len(rest)) || uint64(keySize)+uint64(valueSize) > uint64(len(rest)) {
			return t.corrupt("page %d: element %d is damaged", id, at/elementSize)
		}
		key, value := rest[:keySize], rest[keySize:][:valueSize]
		rest = rest[len(key)+len(value):]
		// The first key of a page must equal the key in the branch that leads to it,
		// or bbolt would not find that key again when it replaces the page.
		if c := bytes.Compare(key, t.last); t.branch && c != 0 || !t.branch && c <= 0 {
			return t.corrupt("page %d: the key %.100q is out of order", id, key)
		}
		t.last, t.branch = key, kind == branchPage
		var err error
		if kind == leafPage {
			err = t.visit(id, flags, key, value)
		} else {
			err = t.page(order.Uint64(p[at+8:]))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

package dbdiff

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// This file reads bbolt's format with plain reads. bbolt itself locks a file and maps it into memory, and the file
// systems that hold backups often support neither.

const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	branchPage = 1
	leafPage   = 2

	// maxDepth is more than the height of any tree. Only pages that refer to each other in a cycle reach it.
	maxDepth = 32
	// maxItemSize bounds the memory for one key or value. It is far above the size of those that are read.
	maxItemSize = 1 << 20
)

var errCorrupt = errors.New("the file is corrupt, or is not a database of etcd")

// These types have the layout of bbolt's, in the byte order of the machine that has written them.
type (
	pageHeader struct {
		ID           uint64
		Flags, Count uint16
		Overflow     uint32
	}
	metaPage struct {
		Magic, Version, PageSize, Flags uint32
		Root                            bucketHeader
		Freelist, Pages, Transaction    uint64
	}
	// A bucketHeader without a root is followed by the bucket's only page.
	bucketHeader struct{ Root, Sequence uint64 }
	// The position of an element's key counts from the element. The value follows the key.
	leafElement   struct{ Flags, Position, KeySize, ValueSize uint32 }
	branchElement struct {
		Position, KeySize uint32
		Child             uint64
	}
)

// These are the sizes of those types.
const (
	pageHeaderSize   = 16
	metaPageSize     = 56
	bucketHeaderSize = 16
	elementSize      = 16
)

// A bucket is a tree of keys in a file. Its methods return an *fs.PathError if the file cannot be read, and otherwise
// wrap errCorrupt.
type bucket struct {
	file     io.ReaderAt
	pageSize int64
	root     int64 // the offset of the root page
}

// An item is a key, and the place of its value.
type item struct {
	key    []byte
	offset int64
	size   uint32
}

// rootBucket returns the bucket that holds all others, as of the last complete transaction.
func rootBucket(file io.ReaderAt) (bucket, error) {
	b := bucket{file: file}
	meta, err := b.meta(0)
	if err != nil {
		return b, err
	}

	b.pageSize = int64(meta.PageSize)
	second, err := b.meta(b.pageSize)
	switch {
	case err == nil && second.Transaction > meta.Transaction:
		meta = second
	case err != nil && !errors.Is(err, errCorrupt):
		return b, err
	}

	b.root = int64(meta.Root.Root) * b.pageSize
	return b, nil
}

func (b bucket) meta(page int64) (meta metaPage, err error) {
	raw, err := b.bytes(page+pageHeaderSize, metaPageSize+8)
	if err != nil {
		return meta, err
	}
	_, _ = binary.Decode(raw, binary.NativeEndian, &meta) // raw is long enough.

	hash := fnv.New64a()
	hash.Write(raw[:metaPageSize])
	intact := hash.Sum64() == binary.NativeEndian.Uint64(raw[metaPageSize:])
	if !intact || meta.Magic != boltMagic || meta.Version != boltVersion {
		return meta, errCorrupt
	}
	return meta, nil
}

func (b bucket) bytes(offset int64, size uint32) ([]byte, error) {
	if offset < 0 || size > maxItemSize {
		return nil, errCorrupt
	}

	raw := make([]byte, size)
	_, err := b.file.ReadAt(raw, offset)
	if errors.Is(err, io.EOF) {
		return nil, errCorrupt
	}
	return raw, err
}

// decode reads one of the types above.
func (b bucket) decode(offset int64, into any) error {
	raw, err := b.bytes(offset, uint32(binary.Size(into)))
	if err == nil {
		_, err = binary.Decode(raw, binary.NativeEndian, into)
	}
	return err
}

// find calls matches with the items, from the last to the first, and returns the one that it accepts, or nil.
func (b bucket) find(matches func(item) bool) (*item, error) { return b.findBelow(b.root, 0, matches) }

func (b bucket) findBelow(page int64, depth int, matches func(item) bool) (*item, error) {
	var header pageHeader
	if err := b.decode(page, &header); err != nil {
		return nil, err
	}
	if depth > maxDepth || (header.Flags != branchPage && header.Flags != leafPage) {
		return nil, errCorrupt
	}

	for i := int64(header.Count) - 1; i >= 0; i-- {
		element := page + pageHeaderSize + i*elementSize
		if header.Flags == leafPage {
			it, err := b.item(element)
			if err != nil || matches(it) {
				return &it, err
			}
			continue
		}

		var branch branchElement
		if err := b.decode(element, &branch); err != nil {
			return nil, err
		}
		if it, err := b.findBelow(int64(branch.Child)*b.pageSize, depth+1, matches); it != nil || err != nil {
			return it, err
		}
	}
	return nil, nil
}

func (b bucket) item(element int64) (item, error) {
	var leaf leafElement
	if err := b.decode(element, &leaf); err != nil {
		return item{}, err
	}

	offset := element + int64(leaf.Position)
	key, err := b.bytes(offset, leaf.KeySize)
	return item{key: key, offset: offset + int64(leaf.KeySize), size: leaf.ValueSize}, err
}

// get returns the value of a key, or nil. It suits only small buckets.
func (b bucket) get(key string) ([]byte, error) {
	it, err := b.find(func(it item) bool { return string(it.key) == key })
	if it == nil || err != nil {
		return nil, err
	}
	return b.bytes(it.offset, it.size)
}

// child returns a bucket that b holds.
func (b bucket) child(name string) (bucket, error) {
	it, err := b.find(func(it item) bool { return string(it.key) == name })
	if err != nil {
		return b, err
	}
	if it == nil {
		return b, fmt.Errorf("%w: it has no bucket %q", errCorrupt, name)
	}

	var header bucketHeader
	err = b.decode(it.offset, &header)
	b.root = int64(header.Root) * b.pageSize
	if header.Root == 0 {
		b.root = it.offset + bucketHeaderSize
	}
	return b, err
}

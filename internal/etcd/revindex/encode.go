package revindex

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/raftdv/dv/internal/base/format"
)

// A file consists of a header, the entries, and the CRC-32 of both. All numbers are big-endian.
type header struct {
	Version     uint64 // less than 256
	Cluster     uint64
	Member      uint64
	Fingerprint uint64
}

const (
	fileVersion = 1
	headerSize  = 32
	entrySize   = 24
	maxFileSize = headerSize + maxEntries*entrySize + crc32.Size
)

// encode returns the contents of the index's file.
func (x *index) encode(cluster, member uint64) []byte {
	h := header{Version: fileVersion, Cluster: cluster, Member: member, Fingerprint: x.fingerprint}

	// Append cannot fail for types of a fixed size.
	b, _ := binary.Append(nil, binary.BigEndian, h)
	b, _ = binary.Append(b, binary.BigEndian, x.entries)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// decode parses a file that an earlier process of the same member wrote. With an error it returns
// an empty index.
func decode(b []byte, cluster, member uint64, now instant) (index, error) {
	// The file has no magic number, so the version's leading zeros tell it from garbage.
	if version, ok := bytes.CutPrefix(b, make([]byte, 7)); ok && len(version) > 0 {
		if err := format.Check(uint64(version[0]), fileVersion); err != nil {
			return index{}, err
		}
	}

	n := len(b) - crc32.Size
	if n < headerSize || crc32.ChecksumIEEE(b[:n]) != binary.BigEndian.Uint32(b[n:]) {
		return index{}, errors.New("the file is corrupt")
	}

	var h header
	entries := make([]Entry, (n-headerSize)/entrySize)
	// Decode cannot fail, because b is long enough.
	_, _ = binary.Decode(b, binary.BigEndian, &h)
	_, _ = binary.Decode(b[headerSize:], binary.BigEndian, entries)

	switch {
	case h.Version != fileVersion:
		return index{}, errors.New("the file has an unknown format")
	case h.Cluster != cluster || h.Member != member:
		return index{}, errors.New("the file belongs to another cluster or member")
	}

	// The size of a step between two processes is unknown, so the entries cannot be adjusted for it.
	for _, e := range entries {
		if max(e.From, e.Until) > now.wall {
			return index{}, errors.New("the clock was set back while the member was down")
		}
	}
	return index{entries: entries, fingerprint: h.Fingerprint, offset: now.wall - now.mono}, nil
}

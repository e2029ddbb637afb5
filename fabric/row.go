package fabric

import (
	"encoding/binary"
	"fmt"
)

// Row is a member's entry in a table that is replicated to all members, like the shared state table
// (SST) of Derecho. Only the owner writes its row, and a newer version replaces an older one.
//
// The encoding is little-endian: owner (8 bytes), incarnation (8), version (8), length of the
// sections (4) and reserved zeros (4), followed by the sections in increasing order of ID. Each
// section consists of an ID (2), a version (2), a length (4) and the value. Readers leave unknown
// sections unchanged, so that relays preserve them.
type Row struct {
	Owner       MemberID
	Incarnation uint64
	Version     uint64
	Sections    []byte
}

const (
	rowHeaderLen = 32
	// SectionHeaderLen is the size in bytes of the ID, version and length that precede each section
	// of a row.
	SectionHeaderLen = 8
	// MaxRowSections is the maximum size of Row.Sections in bytes. It lets a row, with headers and
	// encryption overhead, fit in one datagram on any path.
	MaxRowSections = 1024
)

// Newer reports whether r supersedes old, comparing incarnations first and then versions.
func (r *Row) Newer(old *Row) bool {
	if r.Incarnation != old.Incarnation {
		return r.Incarnation > old.Incarnation
	}
	return r.Version > old.Version
}

// AppendRow appends the encoding of r to dst. It panics if the sections exceed MaxRowSections,
// which Publish does not allow.
func AppendRow(dst []byte, r *Row) []byte {
	if len(r.Sections) > MaxRowSections {
		panic(fmt.Sprintf("fabric: row sections are too large: %d bytes", len(r.Sections)))
	}

	le := binary.LittleEndian
	dst = le.AppendUint64(dst, uint64(r.Owner))
	dst = le.AppendUint64(dst, r.Incarnation)
	dst = le.AppendUint64(dst, r.Version)
	dst = le.AppendUint64(dst, uint64(len(r.Sections))) // includes the 4 reserved bytes
	return append(dst, r.Sections...)
}

// ParseRow decodes b, which must hold exactly one row. The Sections of the result alias b.
func ParseRow(b []byte) (Row, error) {
	if len(b) < rowHeaderLen {
		return Row{}, fmt.Errorf("%w: row is only %d bytes long", ErrMalformed, len(b))
	}

	le := binary.LittleEndian
	r := Row{
		Owner:       MemberID(le.Uint64(b)),
		Incarnation: le.Uint64(b[8:]),
		Version:     le.Uint64(b[16:]),
		Sections:    b[rowHeaderLen:len(b):len(b)],
	}

	// Reading the length as 8 bytes also checks that the reserved bytes are zero.
	if n := le.Uint64(b[24:]); n != uint64(len(r.Sections)) || n > MaxRowSections {
		return Row{}, fmt.Errorf("%w: row declares %d bytes of sections but has %d (limit %d)",
			ErrMalformed, n, len(r.Sections), MaxRowSections)
	}
	if err := RangeSections(r.Sections, func(Section) bool { return true }); err != nil {
		return Row{}, err
	}
	return r, nil
}

// Section is an independently versioned part of a [Row].
type Section struct {
	ID      uint16
	Version uint16
	Value   []byte
}

// AppendSection appends the encoding of s to dst. Sections must be appended in increasing order of
// ID.
func AppendSection(dst []byte, s Section) []byte {
	le := binary.LittleEndian
	dst = le.AppendUint16(dst, s.ID)
	dst = le.AppendUint16(dst, s.Version)
	dst = le.AppendUint32(dst, uint32(len(s.Value)))
	return append(dst, s.Value...)
}

// RangeSections calls visit for each section in b until visit returns false. It returns an error if
// a section is truncated or the IDs are not strictly increasing. Duplicates are rejected because
// readers could disagree about which one is valid.
func RangeSections(b []byte, visit func(Section) bool) error {
	last := -1
	for len(b) > 0 {
		s, rest, ok := cutSection(b)
		if !ok {
			return fmt.Errorf("%w: row section after ID %d is longer than the remaining %d bytes",
				ErrMalformed, last, len(b))
		}
		if int(s.ID) <= last {
			return fmt.Errorf("%w: row section %d is out of order after section %d", ErrMalformed, s.ID, last)
		}

		if !visit(s) {
			return nil
		}
		last = int(s.ID)
		b = rest
	}
	return nil
}

// FindSection returns the first section with the given id in b, the Sections of a row.
func FindSection(b []byte, id uint16) (s Section, ok bool) {
	for {
		s, b, ok = cutSection(b)
		if !ok {
			return Section{}, false
		}
		if s.ID == id {
			return s, true
		}
	}
}

// cutSection splits the first section off b. It reports false if the section is truncated.
func cutSection(b []byte) (s Section, rest []byte, ok bool) {
	if len(b) < SectionHeaderLen {
		return Section{}, nil, false
	}

	le := binary.LittleEndian
	n := uint64(le.Uint32(b[4:]))
	if n > uint64(len(b)-SectionHeaderLen) {
		return Section{}, nil, false
	}

	end := SectionHeaderLen + int(n)
	return Section{ID: le.Uint16(b), Version: le.Uint16(b[2:]), Value: b[SectionHeaderLen:end:end]}, b[end:], true
}

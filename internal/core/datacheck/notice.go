package datacheck

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A member whose damage a majority shares must still send snapshots, but their receivers compute their hashes from
// the damaged bytes. So the member lists its damaged records in its row, which is called its notice, and sends a
// snapshot only to a peer that has acknowledged that notice.

const (
	// maxNoticeLen bounds the encoding of a notice. A member with more damage makes none.
	maxNoticeLen = 4 << 10
	// A row has room for only partLen bytes of a notice. Each part stays for partInterval, in which at least one row
	// goes to every peer.
	partLen      = 64
	partInterval = 250 * time.Millisecond
	// noticeHeaderLen is the length of the fields that precede each record's key.
	noticeHeaderLen = 34
	// maxReceipts bounds the number of different notices that a member acknowledges at a time.
	maxReceipts = 4
)

// A notice is the encoding of a member's damaged records.
type notice string

// byRevision returns a sorted copy of records, so that members with the same damage need only one receipt.
func byRevision(records []Record) []Record {
	return slices.SortedFunc(slices.Values(records), func(a, b Record) int {
		return cmp.Or(cmp.Compare(a.Main, b.Main), cmp.Compare(a.Sub, b.Sub))
	})
}

// newNotice returns the empty notice if the records do not fit.
func newNotice(damaged []Record) notice {
	le := binary.LittleEndian
	var b []byte
	for _, r := range damaged {
		if len(b)+noticeHeaderLen+len(r.Key) > maxNoticeLen {
			return ""
		}

		b = le.AppendUint64(b, uint64(r.Main))
		b = le.AppendUint64(b, uint64(r.Sub))
		b = le.AppendUint64(b, r.Want)
		b = le.AppendUint64(b, r.Found)
		b = le.AppendUint16(b, uint16(len(r.Key)))
		b = append(b, r.Key...)
	}
	return notice(b)
}

// records decodes a notice, and reports whether it is well formed.
func (o notice) records() (records []Record, ok bool) {
	le := binary.LittleEndian
	b := []byte(o)
	for len(b) >= noticeHeaderLen {
		end := noticeHeaderLen + int(le.Uint16(b[32:]))
		if end > len(b) {
			break
		}

		records = append(records, Record{
			Main:  int64(le.Uint64(b)),
			Sub:   int64(le.Uint64(b[8:])),
			Want:  le.Uint64(b[16:]),
			Found: le.Uint64(b[24:]),
			Key:   string(b[noticeHeaderLen:end]),
		})
		b = b[end:]
	}
	return records, len(b) == 0
}

// receipt returns the number that acknowledges the notice, which is never zero.
func (o notice) receipt() uint64 {
	h := fnv.New64a()
	h.Write([]byte(o))
	return max(h.Sum64(), 1)
}

// A part is the piece of a notice that one row holds. It is zero if there is no notice.
type part struct {
	// receipt and length are those of the whole notice.
	receipt uint64
	length  uint16
	offset  uint16
	bytes   [partLen]byte
}

// ownNotice publishes the parts of this member's notice in turn.
type ownNotice struct {
	part  part
	since time.Duration
}

// publish returns the part of the notice that is due.
func (p *ownNotice) publish(now time.Duration, o notice) part {
	offset := 0
	switch {
	case o == "":
		p.part = part{}
		return p.part
	case o.receipt() != p.part.receipt:
	case now-p.since < partInterval:
		return p.part
	case int(p.part.offset)+partLen < len(o):
		offset = int(p.part.offset) + partLen
	}

	p.since = now
	p.part = part{receipt: o.receipt(), length: uint16(len(o)), offset: uint16(offset)}
	copy(p.part.bytes[:], o[offset:])
	return p.part
}

// heardNotices holds the notices of one peer that a snapshot may need.
type heardNotices struct {
	// assembled is the last notice that has arrived in full, and buffer collects the parts of the next.
	assembled notice
	buffer    []byte

	// current is assembled if that is credible.
	current notice
	// former preceded current. A snapshot that it covers may be under way until this member has applied formerUntil.
	former      notice
	formerUntil uint64
}

// take adds a part to the peer's notice. A malformed notice is never assembled, and so gets no receipt.
func (h *heardNotices) take(p part) {
	if p.offset >= p.length || p.length > maxNoticeLen {
		h.assembled = ""
		h.buffer = nil
		return
	}

	if len(h.buffer) != int(p.length) {
		h.buffer = make([]byte, p.length)
	}
	copy(h.buffer[p.offset:], p.bytes[:])
	if o := notice(h.buffer); o.receipt() == p.receipt {
		if _, ok := o.records(); ok {
			h.assembled = o
		}
	}
}

// hearNotices acknowledges the peers' notices, and returns their records. applied is this member's index.
func (c *Checker) hearNotices(applied uint64) (listed []Record) {
	// One peer must not be able to declare a record of a sound majority damaged.
	credible := c.isMajority(func(m *member) bool { return m.section.damage.Records > 0 || !m.publishes })

	receipts := c.self.section.receipts[:0]
	for _, m := range c.members {
		var now notice
		if m != c.self && m.voter && credible {
			now = m.heard.assembled
		}

		h := &m.heard
		if h.current != now && h.current != "" {
			h.former = h.current
			h.formerUntil = m.section.history.Index
		}
		h.current = now
		if applied >= h.formerUntil {
			h.former = ""
		}

		if now != "" && len(receipts) < maxReceipts && !slices.Contains(receipts, now.receipt()) {
			receipts = append(receipts, now.receipt())
		}
		records, _ := (h.current + h.former).records() // take has checked them.
		for _, r := range records {
			if !slices.Contains(listed, r) {
				listed = append(listed, r)
			}
		}
	}
	return listed
}

// warnedPeers returns the peers that have acknowledged this member's notice.
func (c *Checker) warnedPeers() (warned []fabric.MemberID) {
	own := c.self.section.notice.receipt
	for _, m := range c.members {
		if own != 0 && m != c.self && slices.Contains(m.section.receipts[:], own) {
			warned = append(warned, m.id)
		}
	}
	return warned
}

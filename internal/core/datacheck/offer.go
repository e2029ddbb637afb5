package datacheck

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A member whose damage a majority shares must still send snapshots, but their receivers compute their hashes from
// the damaged bytes. So the member lists its damaged records in its row, which is called its offer, and sends a
// snapshot only to a peer that has acknowledged that offer.

const (
	// maxOfferLen bounds the encoding of an offer. A member with more damage makes none.
	maxOfferLen = 4 << 10
	// A row has room for only partLen bytes of an offer. Each part stays for partInterval, in which at least one row
	// goes to every peer.
	partLen      = 64
	partInterval = 250 * time.Millisecond
	// offerHeaderLen is the length of the fields that precede each record's key.
	offerHeaderLen = 34
	// maxReceipts bounds the number of different offers that a member acknowledges at a time.
	maxReceipts = 4
)

// An offer is the encoding of a member's damaged records.
type offer string

// newOffer returns the empty offer if the records do not fit.
func newOffer(damaged []Record) offer {
	le := binary.LittleEndian
	var b []byte
	for _, r := range damaged {
		if len(b)+offerHeaderLen+len(r.Key) > maxOfferLen {
			return ""
		}

		b = le.AppendUint64(b, uint64(r.Main))
		b = le.AppendUint64(b, uint64(r.Sub))
		b = le.AppendUint64(b, r.Want)
		b = le.AppendUint64(b, r.Found)
		b = le.AppendUint16(b, uint16(len(r.Key)))
		b = append(b, r.Key...)
	}
	return offer(b)
}

// records decodes an offer, and reports whether it is well formed.
func (o offer) records() (records []Record, ok bool) {
	le := binary.LittleEndian
	b := []byte(o)
	for len(b) >= offerHeaderLen {
		end := offerHeaderLen + int(le.Uint16(b[32:]))
		if end > len(b) {
			break
		}

		records = append(records, Record{
			Main:  int64(le.Uint64(b)),
			Sub:   int64(le.Uint64(b[8:])),
			Want:  le.Uint64(b[16:]),
			Found: le.Uint64(b[24:]),
			Key:   string(b[offerHeaderLen:end]),
		})
		b = b[end:]
	}
	return records, len(b) == 0
}

// receipt returns the number that acknowledges the offer, which is never zero.
func (o offer) receipt() uint64 {
	h := fnv.New64a()
	h.Write([]byte(o))
	return max(h.Sum64(), 1)
}

// A part is the piece of an offer that one row holds. It is zero if there is no offer.
type part struct {
	// receipt and length are those of the whole offer.
	receipt uint64
	length  uint16
	offset  uint16
	bytes   [partLen]byte
}

// ownOffer publishes the parts of this member's offer in turn.
type ownOffer struct {
	part  part
	since time.Duration
}

// publish returns the part of the offer that is due.
func (p *ownOffer) publish(now time.Duration, o offer) part {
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

// heardOffers holds the offers of one peer that a snapshot may need.
type heardOffers struct {
	// assembled is the last offer that has arrived in full, and buffer collects the parts of the next.
	assembled offer
	buffer    []byte

	// current is assembled if that is credible.
	current offer
	// former preceded current. A snapshot that it covers may be under way until this member has applied formerUntil.
	former      offer
	formerUntil uint64
}

// take adds a part to the peer's offer. A malformed offer is never assembled, and so gets no receipt.
func (h *heardOffers) take(p part) {
	if p.offset >= p.length || p.length > maxOfferLen {
		h.assembled = ""
		h.buffer = nil
		return
	}

	if len(h.buffer) != int(p.length) {
		h.buffer = make([]byte, p.length)
	}
	copy(h.buffer[p.offset:], p.bytes[:])
	if o := offer(h.buffer); o.receipt() == p.receipt {
		if _, ok := o.records(); ok {
			h.assembled = o
		}
	}
}

// hearOffers acknowledges the peers' offers, and returns their records. applied is this member's index.
func (c *Checker) hearOffers(applied uint64) (offered []Record) {
	// One peer must not be able to declare a record of a sound majority damaged.
	credible := c.isMajority(func(m *member) bool { return m.section.damage.Records > 0 || !m.publishes })

	receipts := c.self.section.receipts[:0]
	for _, m := range c.members {
		var now offer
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
			if !slices.Contains(offered, r) {
				offered = append(offered, r)
			}
		}
	}
	return offered
}

// warnedPeers returns the peers that have acknowledged this member's offer.
func (c *Checker) warnedPeers() (warned []fabric.MemberID) {
	own := c.self.section.offer.receipt
	for _, m := range c.members {
		if own != 0 && m != c.self && slices.Contains(m.section.receipts[:], own) {
			warned = append(warned, m.id)
		}
	}
	return warned
}

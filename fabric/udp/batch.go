package udp

import (
	"net/netip"

	"github.com/raftdv/dv/fabric/internal/aead"
)

// A batch is a run of datagrams that one system call passes to the kernel. All datagrams have the
// size seg, except that the last may be shorter.
type batch struct {
	out     sender // may keep a pointer into buf
	buf     []byte // maxBatch bytes long
	to      netip.AddrPort
	n       int
	seg     int
	packets [maxSegments]packet
	count   int
	nonce   aead.Nonce
	sent    int // bytes of buf that the kernel has accepted
}

// fill replaces the contents of the batch with the datagrams that the link can send now. If gso is
// false, it builds at most one datagram.
func (t *batch) fill(l *link, now int64, gso bool) {
	t.n = 0
	t.count = 0
	t.sent = 0

	// A challenge or response may go to another address, so it is a batch of its own.
	if pk, to, ok := l.buildPath(now, t.buf); ok {
		t.to = to
		t.seg = pk.size
		t.n = pk.size
		t.packets[0] = pk
		t.count = 1
		return
	}

	t.to = l.path.dest
	l.beginBatch(now)
	t.build(l, now, gso)

	// If the link has corked itself, it waits for the acknowledgement of this batch.
	if t.count > 0 && l.endBatch(now) {
		t.requestAck()
	}
}

// requestAck makes the last datagram ask for an immediate acknowledgement. The batch must not be empty.
func (t *batch) requestAck() {
	last := &t.packets[t.count-1]
	setAckNow(t.buf[t.n-last.size:])
}

// build appends datagrams to the batch. The size of the first one limits all that follow.
func (t *batch) build(l *link, now int64, gso bool) {
	for limit := maxDatagram; ; limit = t.seg {
		pk, ok := l.build(now, t.buf[t.n:], limit)
		if !ok {
			return
		}

		if t.count == 0 {
			t.seg = pk.size
		}
		t.packets[t.count] = pk
		t.count++
		t.n += pk.size

		// Stop if no further datagram can join the batch. Only the last datagram of a batch may be
		// shorter than the first, and the next datagram may need minDatagram bytes for its control
		// chunks.
		short := pk.size < max(t.seg, minDatagram)
		full := t.count >= l.cc.batchLimit() || t.n+t.seg > maxBatch
		if !gso || short || full {
			return
		}
	}
}

// encrypt encrypts the datagrams in place. It needs no lock because keys are immutable.
func (t *batch) encrypt() {
	at := 0
	for i := range t.packets[:t.count] {
		p := &t.packets[i]
		p.key.encrypt(t.buf[at:at+p.size], p.number, &t.nonce)
		at += p.size
	}
}

func (t *batch) unsent() []byte { return t.buf[t.sent:t.n] }

package udp

import (
	"math/rand/v2"
	"net/netip"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric/internal/aead"
	"github.com/raftdv/dv/internal/base/chans"
)

// readErrorPause is the pause after a read error. It prevents a busy loop on a broken socket.
const readErrorPause = time.Millisecond

// maxSpinBackoff is the maximum number of receives for which a reader skips busy-polling after
// polling found nothing. The actual number is random, so that two members in a request-response
// exchange do not keep taking turns at polling, but eventually poll at the same time.
const maxSpinBackoff = 4

// A reader receives datagrams from the socket and passes their contents to the handler. A port has
// one current reader. Any other readers are retired and exit once their blocked handler call
// returns.
type reader struct {
	port        *Port
	in          receiver
	buf         []byte
	d           *deliverer
	retired     atomic.Bool
	packets     [maxSegments]inboundPacket
	misses      int // consecutive polling attempts that found nothing
	spinBackoff int // remaining receives without polling
	nonce       aead.Nonce

	callStart atomic.Int64 // when the running handler call began, or 0 if no call is running
	checkAt   atomic.Int64 // when the pump must check that call, or farFuture
}

// An inboundPacket is a received datagram that the reader is processing.
type inboundPacket struct {
	h       header
	b       []byte // the whole datagram
	key     *packetKey
	payload []byte // decrypted payload; valid only if key is not nil
}

func newReader(p *Port) *reader {
	r := &reader{port: p, in: p.socket.newReceiver(), buf: make([]byte, 1<<16), d: newDeliverer()}
	r.checkAt.Store(farFuture)
	return r
}

func (r *reader) run() {
	for !r.retired.Load() {
		n, seg, from, err := r.receive()
		switch {
		case err == nil && n > 0:
			r.input(r.buf[:n], seg, from)
		case r.port.isClosed():
			return
		case err != nil:
			if !chans.AwaitUnless(r.port.done, time.After(readErrorPause)) {
				return
			}
		}
	}
}

// receive waits for datagrams. If Config.Spin is set, it first busy-polls, but backs off when
// polling finds nothing, because on a busy machine polling only keeps the sender from running.
func (r *reader) receive() (n, seg int, from netip.AddrPort, err error) {
	if r.port.spin == 0 || r.spinBackoff > 0 {
		r.spinBackoff = max(r.spinBackoff-1, 0)
		return r.in.recv(r.buf, true)
	}

	for until := r.port.now() + r.port.spin; ; {
		runtime.Gosched() // Let goroutines that the last handler call woke run first.
		n, seg, from, err = r.in.recv(r.buf, false)
		if err != errAgain {
			r.misses = 0
			return n, seg, from, err
		}
		if r.port.now() > until {
			r.misses = min(r.misses+1, maxSpinBackoff)
			r.spinBackoff = rand.IntN(r.misses + 1)
			return r.in.recv(r.buf, true)
		}
	}
}

// input processes the datagrams in b. Each has seg bytes, except that the last may be shorter.
func (r *reader) input(b []byte, seg int, from netip.AddrPort) {
	set := r.port.peers.Load()

	// Consecutive packets of one peer gather in r.packets[:n], so that they share the locking and
	// the handler call.
	var pe *peer
	n := 0
	for len(b) > 0 {
		o := &r.packets[n]
		o.b = b[:min(seg, len(b))]
		b = b[len(o.b):]

		if v := parseHeader(o.b, &o.h); v != accepted {
			r.port.countDrop(v, nil)
			continue
		}
		to := set.byIndex[o.h.index]
		if to == nil {
			r.port.countDrop(badIndex, nil)
			continue
		}

		if n > 0 && to != pe {
			// This packet is the first of another peer.
			first := *o
			r.handle(pe, r.packets[:n], from)
			r.packets[0] = first
			n = 0
		}

		pe = to
		n++
		if n == len(r.packets) {
			r.handle(pe, r.packets[:n], from)
			n = 0
		}
	}

	if n > 0 {
		r.handle(pe, r.packets[:n], from)
	}
}

// handle decrypts and processes packets from one peer, and calls the handler with the results.
func (r *reader) handle(pe *peer, list []inboundPacket, from netip.AddrPort) {
	l := r.selectKeys(pe, list)
	if l == nil {
		return
	}

	// Decrypt without the lock, so that senders are not held up.
	for i := range list {
		if o := &list[i]; o.key != nil {
			payload, ok := o.key.decrypt(o.b, o.h.number, &r.nonce)
			if !ok {
				r.port.countDrop(authFailed, pe)
				o.key = nil
			}
			o.payload = payload
		}
	}

	now := r.port.now()
	d := r.d
	d.ev.reset()
	pe.mu.Lock()
	// The session may have been replaced or closed during decryption.
	if pe.link == l && !pe.closed {
		pe.receive(now, list, from, &d.ev)
	}
	deliver := len(d.ev.list) > 0
	pe.mu.Unlock()
	if !deliver && len(d.ev.resolved) == 0 {
		return
	}

	// The handler runs on this goroutine. If it blocks, the pump starts another reader.
	r.port.pump.watch(r, now, d.ev.rowOnly())
	if deliver {
		d.deliverAll(pe)
	} else {
		pe.resolve(d.ev.resolved)
	}
	r.port.pump.unwatch(r, now)
}

// selectKeys sets the decryption key of each packet in list, or sets it to nil if the packet can be
// dropped without decrypting it. It returns the peer's current link, which may be nil.
func (r *reader) selectKeys(pe *peer, list []inboundPacket) *link {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	l := pe.link
	if l == nil {
		return nil
	}

	for i := range list {
		o := &list[i]
		v := accepted
		o.key = l.recvKeys.forGen(o.h.gen)
		switch {
		case o.h.index != l.cfg.recvIndex:
			v = badIndex
		case l.shut():
			v = gateClosed
		case o.key == nil:
			v = authFailed
		case !l.rcvd.isNew(o.h.number):
			v = replayed
		}

		if v != accepted {
			o.key = nil
			l.countRefused(v)
			r.port.countDrop(v, nil)
		}
	}
	return l
}

// receive passes decrypted packets to the link. It sets pe.delivering if ev then holds events for
// the handler. pe.mu must be held.
func (pe *peer) receive(now int64, list []inboundPacket, from netip.AddrPort, ev *events) {
	l := pe.link
	for i := range list {
		o := &list[i]
		if o.key == nil {
			continue
		}

		// Events may refer to the datagram only if this goroutine will deliver them, and no older
		// session has events that must go first. If ev is not empty, it was this goroutine that
		// set pe.delivering.
		willDeliver := !pe.delivering || len(ev.list) > 0
		direct := willDeliver && len(pe.retired) == 0
		switch v := l.receiveFrom(now, from, o, direct, ev); v {
		case accepted:
			l.stats.DatagramsReceived++
			l.stats.BytesReceived += uint64(len(o.b))
		default:
			l.countRefused(v)
			pe.port.countDrop(v, nil)
		}

		if len(ev.list) > 0 {
			pe.delivering = true
		}
		*o = inboundPacket{h: o.h}
	}

	if pe.delivering {
		pe.inlineBudget = inlineBurst
	}
	pe.transmit(inlineRounds, false)
}

package udp

import (
	"encoding/binary"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric/internal/port"
)

// Path validation follows RFC 9000 §8.2 and §9. Authentication proves who created a packet but not
// where the peer is, because an attacker can copy a packet and deliver the copy first, from any
// address. A link therefore migrates only if the peer responds at the new address and no longer
// responds at the old address.
//
// A challenge is random data sent to one address, which the peer proves it received by echoing it.
// When a packet arrives from a new address, the link challenges both the new and the old address.
// Until validation succeeds, the new address receives at most one small datagram for each datagram
// that came from it, so a member cannot be used for an amplification attack.
const (
	// validationInterval is both the timeout of a path validation and the minimum time between two
	// validations.
	validationInterval = time.Second
	// challengeRetry is the minimum time before unanswered challenges are repeated.
	challengeRetry = 50 * time.Millisecond
	// requiredResponses is the number of consecutive challenges that a new address must answer.
	// These round trips give the old address, which may be farther away, time to respond.
	requiredResponses = 3
	// homeProbeInterval is how often a link that has migrated checks whether the configured address
	// works again.
	homeProbeInterval = 10 * time.Second
	// maxPathChunks is the maximum number of queued challenges and responses.
	maxPathChunks = 4
)

// path is the address and path validation state of a link.
type path struct {
	home netip.AddrPort // configured address, from Session.Addr
	dest netip.AddrPort // address in use

	candidate         netip.AddrPort // address being validated, or the zero value
	validationStart   int64          // when the last validation began
	challengedAt      int64          // when challenges were last sent
	responses         int            // number of valid responses from the candidate address
	challenge         uint64         // data of the newest challenge to candidate
	previous          netip.AddrPort // address in use when the validation began
	previousChallenge uint64         // data of the challenges sent to the previous address
	out               port.Queue[pathChunk]
}

// A pathChunk is a queued challenge or response. It is sent in a datagram of its own.
type pathChunk struct {
	to   netip.AddrPort
	typ  byte
	data uint64
}

// reset cancels any path validation and switches the link back to the peer's configured address,
// home.
func (p *path) reset(home netip.AddrPort) {
	*p = path{home: home, dest: home, previous: home, validationStart: -int64(homeProbeInterval)}
}

// onPacket records the source address of the peer's newest packet, and starts or continues path
// validation if that address is not the one in use.
func (p *path) onPacket(now int64, from netip.AddrPort, random func() uint64) {
	// A link that has migrated tries the configured address again from time to time.
	if from == p.dest && p.dest != p.home && now-p.validationStart >= int64(homeProbeInterval) {
		from = p.home
	}

	recent := now-p.validationStart < int64(validationInterval)
	switch {
	case from == p.dest, !from.IsValid():
		// There is nothing to validate.
	case recent && from == p.candidate:
		if now-p.challengedAt >= int64(challengeRetry) {
			p.sendChallenges(now)
		}
	case !recent:
		p.candidate = from
		p.validationStart = now
		p.responses = 0
		p.challenge = random()
		p.previous = p.dest
		p.previousChallenge = random()
		p.sendChallenges(now)
	}
}

// sendChallenges challenges the candidate address. It also challenges the previous address, unless
// the candidate is the configured address, which is always preferred.
func (p *path) sendChallenges(now int64) {
	p.challengedAt = now
	p.enqueue(pathChunk{to: p.candidate, typ: chunkChallenge, data: p.challenge})
	if p.candidate != p.home {
		p.enqueue(pathChunk{to: p.previous, typ: chunkChallenge, data: p.previousChallenge})
	}
}

func (p *path) enqueue(c pathChunk) {
	if p.out.Len() < maxPathChunks {
		p.out.Push(c)
	}
}

// onResponse processes the response to a path challenge. If the challenge went to the previous or
// the configured address, the response is accepted from any source address, because an attacker may
// have delivered a copy of the response ahead of the original. If the challenge went to any other
// address, the response must come from that address.
func (p *path) onResponse(now int64, from netip.AddrPort, data uint64, random func() uint64) {
	switch {
	case data == p.previousChallenge:
		// The peer still responds at the previous address, so it has not moved.
		p.dest = p.previous
		p.candidate = netip.AddrPort{}
	case data != p.challenge:
	// The response is to an older challenge.
	case from != p.candidate && p.candidate != p.home:
		// The response does not show that the peer is at the candidate address.
	case p.candidate == p.home || p.responses+1 == requiredResponses:
		p.dest = p.candidate
		p.candidate = netip.AddrPort{}
	default:
		p.responses++
		p.challenge = random()
		p.sendChallenges(now)
	}
}

// receiveFrom calls receive and then runs path validation on the packet and its source address.
func (l *link) receiveFrom(now int64, from netip.AddrPort, o *inboundPacket, direct bool, ev *events) verdict {
	v := l.receive(now, &o.h, o.key, o.payload, direct, ev)
	if v != accepted || len(o.payload) == 0 {
		return v
	}

	was := l.path.dest
	switch b := o.payload; b[0] { // receive has checked the length of the chunk.
	case chunkChallenge:
		l.path.enqueue(pathChunk{to: from, typ: chunkResponse, data: binary.LittleEndian.Uint64(b[1:])})
	case chunkResponse:
		l.path.onResponse(now, from, binary.LittleEndian.Uint64(b[1:]), l.cfg.random)
	default:
		// A reordered packet may come from an address that the peer has left (RFC 9000 §9.3).
		if o.h.number+1 == l.rcvd.next {
			l.path.onPacket(now, from, l.cfg.random)
		}
	}

	// If only the port number changed, a NAT has rebound it and the path is the same.
	if l.path.dest.Addr() != was.Addr() {
		l.resetPathState(now)
	}
	return v
}

// buildPath writes a datagram with the next queued challenge or response into b, and returns its
// destination.
func (l *link) buildPath(now int64, b []byte) (pk packet, to netip.AddrPort, ok bool) {
	p := &l.path
	if p.out.Len() == 0 || l.shut() || l.sent.exhausted() {
		return pk, to, false
	}

	c := *p.out.Front()
	p.out.Pop()
	w := binary.LittleEndian.AppendUint64(append(b[:headerLen], c.typ), c.data)

	// Mark the packet as acknowledged so that it yields no RTT sample, because it may take a
	// different path.
	pk, ok = l.finishPacket(now, w, &sentPacket{at: now, acked: true})
	return pk, c.to, ok
}

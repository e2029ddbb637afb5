package udp

import (
	"encoding/binary"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric/internal/port"
)

// Where a peer is reached (RFC 9000 §8.2 and §9). A datagram proves who made it, not who
// sent it: whoever can copy one can send it first, and from any address. So a peer is
// followed to another address only if it answers there, and no longer where it was.
//
// A challenge is random data that is sent to one address; only the peer can read it there,
// and say it again. When the peer seems to be elsewhere, both addresses are challenged.
// Until it is followed the new one gets nothing else, one small datagram at most for each
// that came from it: nobody can be flooded by way of a member.
const (
	// validationInterval is how often a peer may seem to be elsewhere, and how long it may take to
	// show that it is.
	validationInterval = time.Second
	// challengeRetry is how long challenges are under way before they are repeated.
	challengeRetry = 50 * time.Millisecond
	// requiredResponses is how many challenges in a row the new address answers before the peer is
	// followed there. The old one, which may be further away, has so long to answer one.
	requiredResponses = 3
	// homeProbeInterval is how often a peer that was followed is looked for at its own address.
	homeProbeInterval = 10 * time.Second
	// maxPathChunks bounds the challenges and responses that wait to be sent.
	maxPathChunks = 4
)

// path is what a link knows of its peer's addresses.
type path struct {
	home netip.AddrPort // agreed on: Session.Addr
	dest netip.AddrPort // in use

	candidate         netip.AddrPort // where the peer seems to be; invalid: where it was
	validationStart   int64          // when it seemed to be elsewhere last
	challengedAt      int64          // when the challenges were sent last
	responses         int            // from seen
	challenge         uint64         // of the newest challenge to seen
	previous          netip.AddrPort // where the peer was
	previousChallenge uint64         // of the challenges to last
	out               port.Queue[pathChunk]
}

// pathChunk is a challenge or a response, the only chunk of its datagram.
type pathChunk struct {
	to   netip.AddrPort
	typ  byte
	data uint64
}

// reset has the peer at its own address.
func (p *path) reset(home netip.AddrPort) {
	*p = path{home: home, dest: home, previous: home, validationStart: -int64(homeProbeInterval)}
}

// onPacket notes where the newest datagram of the peer came from.
func (p *path) onPacket(now int64, from netip.AddrPort, random func() uint64) {
	if from == p.dest && p.dest != p.home && now-p.validationStart >= int64(homeProbeInterval) {
		from = p.home
	}
	recent := now-p.validationStart < int64(validationInterval)
	switch {
	case from == p.dest, !from.IsValid():
	case recent && from == p.candidate:
		if now-p.challengedAt >= int64(challengeRetry) {
			p.sendChallenges(now)
		}
	case !recent:
		p.candidate, p.validationStart, p.responses, p.challenge = from, now, 0, random()
		p.previous, p.previousChallenge = p.dest, random()
		p.sendChallenges(now)
	}
}

// sendChallenges sends challenges to where the peer seems to be and, unless that is its own address,
// to where it was.
func (p *path) sendChallenges(now int64) {
	p.challengedAt = now
	p.enqueue(pathChunk{p.candidate, chunkChallenge, p.challenge})
	if p.candidate != p.home {
		p.enqueue(pathChunk{p.previous, chunkChallenge, p.previousChallenge})
	}
}

func (p *path) enqueue(c pathChunk) {
	if p.out.Len() < maxPathChunks {
		p.out.Push(c)
	}
}

// onResponse takes a response. What was sent to an address that the peer had reached it there,
// wherever the response comes from: a copy of that may be first, too.
func (p *path) onResponse(now int64, from netip.AddrPort, data uint64, random func() uint64) {
	switch {
	case data == p.previousChallenge:
		p.dest, p.candidate = p.previous, netip.AddrPort{}
	case data != p.challenge || from != p.candidate && p.candidate != p.home:
	case p.candidate == p.home || p.responses+1 == requiredResponses:
		p.dest, p.candidate = p.candidate, netip.AddrPort{}
	default:
		p.responses++
		p.challenge = random()
		p.sendChallenges(now)
	}
}

// receiveFrom is receive, and looks at where the datagram came from.
func (l *link) receiveFrom(now int64, from netip.AddrPort, o *inboundPacket, direct bool, ev *events) verdict {
	v := l.receive(now, &o.h, o.key, o.payload, direct, ev)
	if v != accepted || len(o.payload) == 0 {
		return v
	}
	was := l.path.dest
	switch b := o.payload; b[0] { // receive has seen that it is whole
	case chunkChallenge:
		l.path.enqueue(pathChunk{from, chunkResponse, binary.LittleEndian.Uint64(b[1:])})
	case chunkResponse:
		l.path.onResponse(now, from, binary.LittleEndian.Uint64(b[1:]), l.cfg.random)
	default:
		if o.h.number+1 == l.rcvd.next {
			l.path.onPacket(now, from, l.cfg.random)
		}
	}
	if l.path.dest.Addr() != was.Addr() {
		l.resetPathState(now)
	}
	return v
}

// buildPath writes the next challenge or response into b.
func (l *link) buildPath(now int64, b []byte) (pk packet, to netip.AddrPort, ok bool) {
	p := &l.path
	if p.out.Len() == 0 || l.phase == phaseGated || l.phase == phaseDead || l.sent.exhausted() {
		return pk, to, false
	}
	c := *p.out.Front()
	p.out.Pop()
	w := binary.LittleEndian.AppendUint64(append(b[:headerLen], c.typ), c.data)
	pk, ok = l.finishPacket(now, w, &sentPacket{at: now, acked: true}) // its round trip is not that of the path in use
	return pk, c.to, ok
}

package mesh

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network"
)

const (
	// MaxTicket is the largest ticket that [Port.Send] accepts. The port uses the others itself.
	MaxTicket = 1<<63 - 1
	// MaxRowSections is the largest size in bytes of the sections of a row that [Port.Publish] accepts.
	MaxRowSections = network.MaxRowSections
)

// A Port is a [fabric.Port] that reaches each peer over the best fabric that works, or through
// relays. It is safe for concurrent use. The package documentation says how its guarantees differ
// from those of a single fabric.
type Port struct {
	port *network.Port
}

var _ fabric.Port = (*Port)(nil)

// Open starts a member, and connects it to cfg.Peers in the background. h receives the port's input,
// possibly before Open returns.
//
// A fabric that cannot be opened is skipped, with a warning in the log. Open fails if cfg is invalid,
// if the member cannot listen, or if none of the fabrics can be opened.
func Open(self Identity, cfg Config, h fabric.Handler) (*Port, error) {
	port, err := network.Open(network.Identity(self), network.Config(cfg), h)
	if err != nil {
		return nil, err
	}
	return &Port{port: port}, nil
}

// Send implements [fabric.Port]. A destination without a route is refused with [fabric.ErrLinkDown].
// Frames in the bulk lane prefer the stream fabric to datagrams, and avoid Config.Priority.
func (p *Port) Send(batch []fabric.Outgoing) error { return p.port.Send(batch) }

// Publish implements [fabric.Port]. Peers that are not in prompt get the row within about 1s.
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	return p.port.Publish(row, prompt)
}

// Capabilities implements [fabric.Port]. A frame that is too large for the current route takes the
// next fabric that can carry it.
func (p *Port) Capabilities() fabric.Capabilities { return p.port.Capabilities() }

// Now implements [fabric.Port].
func (p *Port) Now() fabric.Time { return p.port.Now() }

// Close implements [fabric.Port]. It also closes the listener.
func (p *Port) Close() error { return p.port.Close() }

// AddPeer adds another member, or changes its URLs. Two members communicate once each has added the
// other. If the member does not answer at url, the port tries the alternatives in turn. AddPeer fails if
// the ID or a URL could not be listed in Config.Peers, or with [fabric.ErrClosed]. It must not be called from
// the handler.
func (p *Port) AddPeer(id fabric.MemberID, url string, alternatives ...string) error {
	return p.port.AddPeer(id, url, alternatives...)
}

// RemovePeer disconnects from a member, and reports its link as down and its unacknowledged frames as
// lost. It does nothing if the member is not a peer. It must not be called from the handler.
func (p *Port) RemovePeer(id fabric.MemberID) { p.port.RemovePeer(id) }

// Peers returns the route and the state of the links to each peer.
func (p *Port) Peers() map[fabric.MemberID]PeerState {
	states := map[fabric.MemberID]PeerState{}
	for id, state := range p.port.Peers() {
		states[id] = PeerState(state)
	}
	return states
}

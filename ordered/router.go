package ordered

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A router sends packets.
type router struct{ *local }

// route sends a packet toward its destination, through a relay if the direct link is cut.
func (r *router) route(p *packet) {
	b := r.endpoint.ViewChange()
	next := p.to
	if !b.Linked(next) {
		if relays := b.Relays(next); len(relays) > 0 {
			next = relays[0]
		}
	}

	// The header is usually much smaller than its maximum.
	body := appendPacket(make([]byte, 0, 32*(1+len(p.receivers))+len(p.data)), p)
	r.out.packets = append(r.out.packets, fabric.Outgoing{
		To:    []fabric.MemberID{next},
		Body:  body,
		Lane:  p.lane(),
		Class: fabric.ClassAgreed,
	})
}

// relay passes on a packet that is addressed to another member.
func (r *router) relay(p *packet) {
	// Routes can contain loops while the members' rows differ. No valid route has as many relays
	// as there are peers.
	p.relays++
	if p.relays < min(r.endpoint.NumPeers(), viewchange.MaxMembers) {
		r.route(p)
	}
}

// sendBlock sends a block of a local flow into the pipeline.
func (r *router) sendBlock(f *flowSender, block uint64, data []byte) {
	r.forward(packet{sender: r.self, flow: f.id, receivers: f.receivers, block: block, data: data}, 0)
}

// forward sends a block to the children of the given node of its pipeline.
func (r *router) forward(p packet, node int) {
	for _, child := range appendChildren(nil, 1+len(p.receivers), node, p.block) {
		p.to = p.receivers[child-1].Member // Node 0 is the sender.
		p.relays = 0
		r.route(&p)
	}
}

// sendAck acknowledges the blocks of a flow, if that is due.
func (r *router) sendAck(sender viewchange.Instance, flow flowID, in *flowReceiver) {
	ack, due := in.takeAck()
	if !due {
		return
	}

	r.route(&packet{
		to:        sender.Member,
		kind:      packetAck,
		sender:    sender,
		flow:      flow,
		receivers: []viewchange.Instance{r.self},
		ack:       ack,
	})
}

package raftdv

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/metrics"
	"github.com/raftdv/dv/raftdv/internal/session"
)

// streamQueueFrames bounds the frames of one lane to one peer that wait for
// their ack; raft has up to 512 MsgApps under way, with many small ones after
// each other.
const streamQueueFrames = 1 << 16

// streamQueueBytes bounds the log entries among them: more would only be old when it leaves
// over a slow link.
const streamQueueBytes = 8 << 20

// rowInterval is how long members that a row says nothing to may wait for it:
// acks concern their leader alone, who gets them at once.
const rowInterval = time.Second

// FabricRelay is the fabric to a peer by relays: its control streams run
// through tunnels that those keep open. It is no setting of Config.Fabrics: it is
// there unless Config.NoRelays is set, and used when nothing else reaches the peer.
const FabricRelay = "relay"

// relayAddress is what people are told of where relays are.
const relayAddress = "by members that reach both"

// fabricPort is this member's attachment to one fabric, by which it reaches all peers that have it too.
type fabricPort struct {
	name    string
	index   int
	port    fabric.Port
	caps    fabric.Capabilities
	stream  *stream.Port
	session session.Port
	err     error // why it could not be opened; then port is nil
	addr    string
}

func (r *fabricPort) addPeer(id fabric.MemberID) {
	if r.stream != nil {
		r.stream.AddPeer(id)
	}
}

func (r *fabricPort) removePeer(id fabric.MemberID) {
	switch {
	case r.stream != nil:
		r.stream.RemovePeer(id)
	case r.session != nil:
		r.session.Disconnect(id)
	}
}

// A portHandler receives the callbacks of a port.
type portHandler interface {
	fabric.Handler
	// detached is called when a connection of a stream port has closed.
	detached(fabric.MemberID, stream.Direction, error)
}

// A portSet holds this member's ports. It does not change after open has returned.
type portSet struct {
	*env
	urls types.URLs    // this member's peer URLs
	list []*fabricPort // in order of preference
}

// open opens the configured fabrics. The stream is opened even if it is
// not listed, and must be there: its connections are the control streams of all
// others.
func (ps *portSet) open(newHandler func(*fabricPort) portHandler) error {
	names := slices.Clone(ps.cfg.Fabrics)
	if !slices.Contains(names, FabricStream) {
		names = append(names, FabricStream)
	}
	if !ps.cfg.NoRelays {
		names = append(names, FabricRelay)
	}
	usable := 0
	for i, name := range names {
		r := &fabricPort{name: name, index: i}
		r.err = ps.openPort(r, newHandler(r))
		ps.list = append(ps.list, r)
		if r.err != nil && (name == FabricStream || name == FabricRelay) {
			return r.err
		}
		if r.err != nil {
			ps.lg.Warn("fabric cannot be used", ps.idField(), zap.String("fabric", name), zap.Error(r.err))
			continue
		}
		r.caps = r.port.Capabilities()
		if slices.Contains(ps.cfg.Fabrics, name) {
			usable++
		}
		ps.lg.Info("opened fabric", ps.idField(), zap.String("fabric", name), zap.String("address", r.addr))
	}
	if usable == 0 && ps.cfg.RequireFabric {
		return fmt.Errorf("no fabric of %v can be used and rafthttp is not allowed: mend one, or allow the fall-back", ps.cfg.Fabrics)
	}
	return nil
}

func (ps *portSet) openPort(r *fabricPort, h portHandler) error {
	if r.name == FabricStream || r.name == FabricRelay {
		str, err := ps.openStream(h)
		if err == nil {
			r.stream = str
			r.port = str
			if r.name == FabricRelay {
				r.addr = relayAddress
			}
		}
		return err
	}
	s, err := ps.openSessionPort(r.name, h)
	if err == nil {
		r.session = s
		r.port = s
		r.addr = s.Address()
	}
	return err
}

func (ps *portSet) openStream(h portHandler) (*stream.Port, error) {
	var queues [fabric.Lanes]stream.Queue
	for l := range queues {
		queues[l].Frames = streamQueueFrames
	}
	queues[fabric.LaneAppend].Bytes = streamQueueBytes
	return stream.New(stream.Config{
		Queues:        queues,
		RowInterval:   rowInterval,
		Self:          ps.self(),
		Incarnation:   ps.incarnation,
		TicketTimeout: ps.cfg.AckTimeout,
		KeepAlive:     bootstrap.KeepAlive(ps.cfg.ControlTimeout),
		Detached:      h.detached,
	}, h)
}

func (ps *portSet) openSessionPort(name string, h fabric.Handler) (session.Port, error) {
	cfg := session.Config{
		Self:          ps.self(),
		Incarnation:   ps.incarnation,
		TicketTimeout: ps.cfg.AckTimeout,
		Spin:          ps.cfg.Spin,
		RowInterval:   rowInterval,
		ShmDir:        ps.cfg.ShmDir,
		RDMA:          ps.cfg.RDMA,
		ListenUDP:     ps.cfg.ListenUDP,
		AdvertiseUDP:  ps.cfg.AdvertiseUDP,
		PeerListener:  ps.cfg.PeerListener,
		URLs:          ps.urls,
		Lookup:        ps.cfg.lookup,
		UDPPriority:   ps.cfg.UDPPriority,
	}
	switch name {
	case FabricUDP:
		return session.OpenUDP(cfg, h)
	case FabricShm:
		return session.OpenShm(cfg, h)
	case FabricVerbs:
		return session.OpenVerbs(cfg, h)
	}
	return nil, fmt.Errorf("fabric %q is unknown: use any of %v", name, knownFabrics)
}

func (ps *portSet) close() {
	for _, r := range ps.list {
		if r.port != nil {
			r.port.Close()
		}
	}
}

// stream is the port of the control streams. There always is one.
func (ps *portSet) stream() *fabricPort {
	return ps.list[slices.IndexFunc(ps.list, func(r *fabricPort) bool { return r.name == FabricStream })]
}

// relay is nil without relays.
func (ps *portSet) relay() *fabricPort {
	if r := ps.list[len(ps.list)-1]; r.name == FabricRelay && r.stream != nil {
		return r
	}
	return nil
}

// setGates lets udp, shm and verbs be used only while the peer URLs answer, unless
// their addresses were given explicitly and are trusted.
func (ps *portSet) setGates(id fabric.MemberID, answers bool) {
	for _, r := range ps.list {
		if r.session != nil {
			r.session.SetGate(id, answers || ps.cfg.TrustFabric && r.session.Given())
		}
	}
}

// offers are udp, shm and verbs that peers may use to reach this member.
func (ps *portSet) offers() map[string]bootstrap.Offer {
	offers := map[string]bootstrap.Offer{}
	for _, r := range ps.list {
		if r.session != nil {
			offers[r.name] = r.session.Offer()
		}
	}
	return offers
}

// visitStats shows what ports count: peers are added after Start, when the ports do
// not change any more.
func (ps *portSet) visitStats(visit func(name string, stats fabric.StatsReporter)) {
	for _, r := range ps.list {
		if stats, ok := r.port.(fabric.StatsReporter); ok {
			visit(r.name, stats)
		}
	}
}

// The values of peer.route that are no index of Transport.fabrics.
const (
	routeRafthttp = -1
	routeNone     = -2
)

func (ps *portSet) lastResort() int32 {
	if ps.cfg.RequireFabric {
		return routeNone
	}
	return routeRafthttp
}

func (ps *portSet) routeName(route int32) string {
	switch route {
	case routeRafthttp:
		return metrics.Rafthttp
	case routeNone:
		return "none"
	}
	return ps.list[route].name
}

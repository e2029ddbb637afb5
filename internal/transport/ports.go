package transport

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/session"
)

// streamQueueFrames limits the unacknowledged frames for each peer and traffic class on the stream
// fabric. It is large because raft keeps up to 512 MsgApps in flight and may send many small ones
// back to back.
const streamQueueFrames = 1 << 16

// streamQueueBytes limits the size of the unacknowledged appends to one peer. On a slow link, a
// longer queue would only deliver stale data.
const streamQueueBytes = 8 << 20

// rowInterval is the longest delay before a change to this member's published state (its row) is
// sent to peers that are not waiting for it. For example, a raft ack in the row is sent immediately
// only to the leader.
const rowInterval = time.Second

// FabricRelay names the route to a peer through other members, which forward its control streams.
// It cannot be listed in Config.Fabrics. Unless relays are disabled, it is used when no other
// fabric reaches the peer.
const FabricRelay = "relay"

// relayAddress is shown as the address of the relay fabric.
const relayAddress = "through other members"

// A fabricPort is this member's endpoint on one fabric (a network back end, such as udp or shared
// memory). It reaches all peers that use the same fabric.
type fabricPort struct {
	name    string
	index   int
	port    fabric.Port
	caps    fabric.Capabilities
	stream  *stream.Port
	session session.Port
	err     error // why the fabric could not be opened, in which case port is nil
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

	cipherSuites []uint16 // the suites that peer TLS allows, or empty for all
}

// open opens the configured fabrics. It always opens the stream fabric, even if that is not listed,
// because the other fabrics depend on its control streams.
func (ps *portSet) open(newHandler func(*fabricPort) portHandler) error {
	names := slices.Clone(ps.cfg.Fabrics)
	if !slices.Contains(names, FabricStream) {
		names = append(names, FabricStream)
	}
	if !ps.cfg.DisableRelays {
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
			ps.lg.Warn("failed to open fabric", ps.idField(), zap.String("fabric", name), zap.Error(r.err))
			continue
		}
		r.caps = r.port.Capabilities()
		if slices.Contains(ps.cfg.Fabrics, name) {
			usable++
		}
		ps.lg.Info("opened fabric", ps.idField(), zap.String("fabric", name), zap.String("address", r.addr))
	}
	if usable == 0 && !ps.hasFallback {
		return fmt.Errorf("none of the fabrics %v could be opened: fix one, or add %q", ps.cfg.Fabrics, FabricStream)
	}
	if usable == 0 && ps.cfg.RequireFabric {
		return fmt.Errorf("none of the fabrics %v could be opened and the rafthttp fallback is disabled: fix a fabric or allow the fallback", ps.cfg.Fabrics)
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
	if err := checkCipher(r.name, ps.cipherSuites); err != nil {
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
		PeerListeners: ps.cfg.PeerListeners,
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
	return nil, fmt.Errorf("unknown fabric %q: use any of %v", name, knownFabrics)
}

func (ps *portSet) close() {
	for _, r := range ps.list {
		if r.port != nil {
			r.port.Close()
		}
	}
}

// stream returns the port of the stream fabric, which always exists.
func (ps *portSet) stream() *fabricPort {
	return ps.list[slices.IndexFunc(ps.list, func(r *fabricPort) bool { return r.name == FabricStream })]
}

// relay returns the endpoint for connections through other members, or nil if relays are disabled.
func (ps *portSet) relay() *fabricPort {
	if r := ps.list[len(ps.list)-1]; r.name == FabricRelay && r.stream != nil {
		return r
	}
	return nil
}

// setGates enables or disables the use of UDP, shared memory and RDMA with a peer. They are enabled
// only while the peer's URL responds, which the argument "answers" reports. With
// Config.TrustFabric, those with explicitly configured addresses stay enabled.
func (ps *portSet) setGates(id fabric.MemberID, answers bool) {
	for _, r := range ps.list {
		if r.session != nil {
			r.session.SetGate(id, answers || ps.cfg.TrustFabric && r.session.Explicit())
		}
	}
}

// offers returns the udp, shm and verbs addresses that this member advertises to its peers.
func (ps *portSet) offers() map[string]bootstrap.Offer {
	offers := map[string]bootstrap.Offer{}
	for _, r := range ps.list {
		if r.session != nil {
			offers[r.name] = r.session.Offer()
		}
	}
	return offers
}

// visitStats calls visit for each port that reports statistics. It needs no lock, because the ports
// do not change after Start.
func (ps *portSet) visitStats(visit func(name string, stats fabric.StatsReporter)) {
	for _, r := range ps.list {
		if stats, ok := r.port.(fabric.StatsReporter); ok {
			visit(r.name, stats)
		}
	}
}

// These are the special values of peer.route, which is otherwise an index into portSet.list.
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

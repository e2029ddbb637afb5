package network

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/base/priority"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/network/session"
)

const (
	// streamQueueFrames limits the unacknowledged frames for each peer and lane on the stream fabric.
	// It is large because programs may send many small frames back to back.
	streamQueueFrames = 1 << 16
	// streamQueueBytes limits the size of the unacknowledged frames in the append lane to one peer.
	// On a slow link, a longer queue would only deliver stale data.
	streamQueueBytes = 8 << 20

	// bulkAckTimeout is how long the fabric of Links.Bulk may make no progress, in addition to a few round trips.
	// It allows for one retransmission timeout of TCP, and is well below the default election timeout.
	bulkAckTimeout = 500 * time.Millisecond
	// bulkKeepAlive is its interval of keep-alives. They only have to prevent the read timeouts.
	bulkKeepAlive = 2 * time.Second

	// rowInterval is the longest delay before a row reaches the peers that Publish did not name.
	rowInterval = time.Second

	// relayAddress is shown as the address of the relay fabric.
	relayAddress = "through other members"
)

// A Fabric is a member's attachment to one fabric. It must not be modified.
type Fabric struct {
	// Name is one of the constants such as FabricUDP.
	Name string
	// Index is the fabric's position in the order of preference. Package reach identifies ports by it.
	Index int
	// Port sends over the fabric. It is nil if Err is set.
	Port fabric.Port
	// Address is the port's local address, for display.
	Address string
	// MaxFrame is the size in bytes of the largest frame that the port carries.
	MaxFrame int
	// Err explains why the fabric could not be opened.
	Err error

	// One of these equals Port.
	stream  *stream.Port
	session session.Port
}

func (f *Fabric) hasLargeBuffer() bool {
	port, ok := f.Port.(interface{ HasLargeBuffer() bool })
	return ok && port.HasLargeBuffer()
}

// Fabrics returns the member's fabrics in order of preference. The stream fabric is always among
// them. The relay and bulk fabrics follow, if they exist. The result must not be modified.
func (l *Links) Fabrics() []*Fabric { return l.fabrics }

// Bulk returns a fabric for large frames that the program can send again on their route, or nil. It has a TCP
// connection of its own to each directly connected peer that offers one, and gives that up soon after it has
// stalled. It exists with LinksConfig.Bulk, if Config.Fabrics lists the stream and there is no Config.Priority.
// Its handler's Link method must not pass changes to the router.
func (l *Links) Bulk() *Fabric {
	if l.cfg.Priority != 0 {
		return nil
	}
	return l.bulk
}

// RouterPorts describes the fabrics for reach.Config.Ports. The router does not know the bulk fabric;
// see [Peer.BulkFabric].
func (l *Links) RouterPorts() []reach.Fabric {
	var ports []reach.Fabric
	for _, f := range l.routable() {
		ports = append(ports, reach.Fabric{
			Unlisted:    l.isUnlisted(f),
			Relay:       f == l.relay,
			Stream:      f == l.stream,
			Datagrams:   f.Name == FabricUDP,
			LargeBuffer: f.hasLargeBuffer(),
			MaxFrame:    f.MaxFrame,
		})
	}
	return ports
}

// isUnlisted reports whether a fabric is open only because the others depend on it.
func (l *Links) isUnlisted(f *Fabric) bool {
	return f != l.relay && !slices.Contains(l.cfg.Fabrics, f.Name)
}

// routable returns the fabrics that can be a route.
func (l *Links) routable() []*Fabric {
	if l.bulk == nil {
		return l.fabrics
	}
	return l.fabrics[:l.bulk.Index]
}

// openFabrics opens the configured fabrics. It opens the stream fabric even if that is not listed,
// because the other fabrics depend on its control streams.
func (l *Links) openFabrics() error {
	names := slices.Clone(l.cfg.Fabrics)
	if !slices.Contains(names, FabricStream) {
		names = append(names, FabricStream)
	}
	if !l.cfg.DisableRelays {
		names = append(names, FabricRelay)
	}
	if l.cfg.Priority != 0 {
		if err := priority.Check(l.cfg.Priority); err != nil {
			setting := cmp.Or(l.server.SettingNames["Priority"], "Priority")
			return fmt.Errorf("%s: cannot set the socket priority %d: %w", setting, l.cfg.Priority, err)
		}
	}
	wantsBulk := l.program.Bulk && slices.Contains(l.cfg.Fabrics, FabricStream)
	if l.cfg.Priority != 0 || wantsBulk {
		names = append(names, FabricBulk)
	}

	var failures []error
	for i, name := range names {
		f := &Fabric{Name: name, Index: i}
		l.fabrics = append(l.fabrics, f)
		h := &linkHandler{Handler: l.program.Receiver(f), links: l, fabric: f}

		if name == FabricStream || name == FabricRelay || name == FabricBulk {
			if err := l.openStream(f, h); err != nil {
				return err
			}
		} else if err := l.openSession(f, h); err != nil {
			f.Err = err
			failures = append(failures, fmt.Errorf("%s: %w", name, err))
			l.lg.Warn("failed to open fabric", slog.String("fabric", name), slog.Any("error", err))
			continue
		}

		f.MaxFrame = f.Port.Capabilities().MaxFrame
		l.lg.Info("opened fabric", slog.String("fabric", name), slog.String("address", f.Address))
	}

	if len(failures) == len(l.cfg.Fabrics) && !l.program.HasFallback {
		return fmt.Errorf("none of the fabrics %v could be opened; fix one, or add %q: %w",
			l.cfg.Fabrics, FabricStream, errors.Join(failures...))
	}
	return nil
}

// openStream opens the stream, relay or bulk fabric.
func (l *Links) openStream(f *Fabric, h *linkHandler) error {
	var queues [fabric.Lanes]stream.Queue
	for lane := range queues {
		queues[lane].Frames = streamQueueFrames
	}
	queues[fabric.LaneAppend].Bytes = streamQueueBytes

	cfg := stream.Config{
		Self:          l.program.Identity.ID,
		Incarnation:   l.program.Identity.Incarnation,
		Queues:        queues,
		RowInterval:   rowInterval,
		TicketTimeout: l.cfg.AckTimeout,
		KeepAlive:     bootstrap.KeepAlive(l.cfg.ControlTimeout),
		ShortQueue:    l.cfg.Priority != 0 && f.Name != FabricBulk,
		Ticks:         l.Ticks(),
		Detached:      h.detached,
	}

	// Both timeouts close the connection, and no new one may be possible, for example while DNS
	// is down. The stream must outlast every pause that the fallback's own connections would survive.
	if f.Name != FabricRelay && l.program.HasFallback {
		cfg.TicketTimeout = max(cfg.TicketTimeout, l.server.ReadTimeout)
		cfg.IdleTimeout = max(DefaultReadTimeout, l.server.ReadTimeout)
	}

	if f.Name == FabricBulk && l.cfg.Priority == 0 {
		cfg.Bulk = true
		cfg.Queues[fabric.LaneAppend].Window = streamQueueBytes
		cfg.TicketTimeout = bulkAckTimeout
		cfg.KeepAlive = bulkKeepAlive
	}

	port, err := stream.New(cfg, h)
	if err != nil {
		return err
	}

	f.stream = port
	f.Port = port
	switch f.Name {
	case FabricRelay:
		f.Address = relayAddress
		l.relay = f
	case FabricBulk:
		l.bulk = f
	default:
		l.stream = f
	}
	return nil
}

// openSession opens udp, shm or verbs.
func (l *Links) openSession(f *Fabric, h fabric.Handler) error {
	if err := checkCipher(f.Name, l.server.CipherSuites); err != nil {
		return err
	}

	open := session.OpenUDP
	switch f.Name {
	case FabricShm:
		open = session.OpenShm
	case FabricVerbs:
		open = session.OpenVerbs
	}

	port, err := open(session.Config{
		Self:          l.program.Identity.ID,
		Incarnation:   l.program.Identity.Incarnation,
		TicketTimeout: l.cfg.AckTimeout,
		Spin:          l.cfg.Spin,
		RowInterval:   rowInterval,
		ShmDir:        l.cfg.ShmDir,
		RDMA:          l.cfg.RDMA,
		ListenUDP:     l.cfg.ListenUDP,
		AdvertiseUDP:  l.cfg.AdvertiseUDP,
		Priority:      l.cfg.Priority,
		PeerListeners: l.server.Addresses,
		URLs:          l.server.URLs,
		Lookup:        l.server.Lookup,
		SettingNames:  l.server.SettingNames,
	}, h)
	if err != nil {
		return err
	}

	f.session = port
	f.Port = port
	f.Address = port.Address()
	if f.Name == FabricUDP {
		l.udp = f
	}
	return nil
}

func (l *Links) closeFabrics() {
	for _, f := range l.fabrics {
		if f.Port != nil {
			f.Port.Close()
		}
	}
}

var errCipherPolicy = errors.New("this fabric encrypts with AES-128-GCM, which the configured cipher suites " +
	"do not allow, so the TLS connections carry its traffic: " +
	"allow a suite with AES_128_GCM, or use only the stream fabric")

// checkCipher returns an error if the named fabric has a cipher of its own, which none of the suites
// uses. An empty list allows every cipher.
func checkCipher(fabricName string, suites []uint16) error {
	hasOwnCipher := fabricName == FabricUDP || fabricName == FabricVerbs
	allowed := len(suites) == 0 || slices.ContainsFunc(suites, usesAES128GCM)
	if hasOwnCipher && !allowed {
		return errCipherPolicy
	}
	return nil
}

func usesAES128GCM(suite uint16) bool {
	return strings.Contains(tls.CipherSuiteName(suite), "_AES_128_GCM_")
}

// A linkHandler passes the callbacks of one port to the program's handler, and follows the changes
// of the port's links on the way.
type linkHandler struct {
	fabric.Handler
	links  *Links
	fabric *Fabric
}

// Link implements fabric.Handler.
func (h *linkHandler) Link(id fabric.MemberID, state fabric.LinkState) {
	p := h.links.peer(id)
	if p == nil {
		return
	}

	// The reason is recorded first, because the program asks for it if the route changes.
	newReason := p.setDownReason(h.fabric, state.Err)
	if h.fabric == h.links.bulk {
		p.bulkUp.Store(state.Up)
		if h.fabric == h.links.Bulk() {
			h.Handler.Link(id, state)
		}
		return
	}

	before := p.status().Route
	h.Handler.Link(id, state)

	// The program reports a change of the route itself.
	if newReason && p.status().Route == before {
		p.lg.Info("link to peer is down", slog.String("fabric", h.fabric.Name), slog.Any("reason", state.Err))
	}

	switch h.fabric {
	case h.links.relay:
		p.control.LinkChanged()
	case h.links.stream:
		p.updateGates()
	}
}

// Row implements fabric.Handler. Only a faulty peer sends rows on the bulk fabric.
func (h *linkHandler) Row(from fabric.MemberID, row fabric.Row) {
	if h.fabric.Name != FabricBulk {
		h.Handler.Row(from, row)
	}
}

// detached is called by the stream, relay and bulk ports when a connection to a peer has closed.
func (h *linkHandler) detached(id fabric.MemberID, d stream.Direction, why error) {
	p := h.links.peer(id)
	if p == nil {
		return
	}

	// The loss of a direct stream that the peer dialed shows as a change of the link instead.
	switch {
	case h.fabric == h.links.relay:
		p.control.LinkChanged()
		p.lg.Info("relayed control stream closed", slog.Any("error", why))
	case h.fabric == h.links.stream && d == stream.Receiving:
		p.control.Ended(why)
		p.lg.Info("lost control stream with peer", slog.Any("error", why))
	}
}

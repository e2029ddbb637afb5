package ordered

import (
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Open starts a member and returns without waiting for a view, which forms once a majority of the voters is
// running. A member with an empty directory waits until [Group.AddVoter] adds it, or obtains the state again if it
// is a voter already. Open never creates a group; see [Found]. The error wraps ErrSettings, ErrDir or ErrDamaged,
// or comes from the disk, the network or the Registerer.
func Open(cfg Config) (*Group, error) {
	g, err := openGroup(cfg)
	if err != nil && cfg.Network.Listener != nil {
		cfg.Network.Listener.Close()
	}
	return g, err
}

func openGroup(cfg Config) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	network.WarnAboutTLS(network.Config(cfg.Network))
	cfg = cfg.withDefaults()

	started := time.Now()
	dir, contents, err := openDir(&cfg)
	if err != nil {
		return nil, err
	}

	g := &Group{
		cfg:           cfg,
		started:       started,
		log:           cfg.Network.Logger,
		dir:           dir,
		blockedSends:  waitList{inOrder: true},
		logWrites:     make(chan *logWrite, 1),
		tickets:       map[ownFrame]*Ticket{},
		directTickets: map[uint64]*Ticket{},
		largeSends:    map[uint64]largeSend{},
		largeTurn:     make(chan struct{}, 1),
		changeTurn:    make(chan struct{}, 1),
		saves:         make(chan []byte, 1),
		stop:          make(chan struct{}),
		closed:        make(chan struct{}),
		state:         State{Waited: map[fabric.MemberID]uint64{}},
	}
	g.events.init(cfg.MaxEvents)
	g.loop.init(g.run, g.stop)

	g.metrics, err = registerMetrics(cfg.Registerer, cfg.ID, g.State)
	if err != nil {
		return nil, errors.Join(err, dir.close())
	}
	if err := g.open(contents); err != nil {
		g.metrics.unregister()
		g.loop.stop()
		return nil, errors.Join(err, dir.close())
	}
	return g, nil
}

// open opens the spool and the port, and starts the protocol.
func (g *Group) open(contents *dirContents) (err error) {
	g.spool, err = openSpool(g.dir.file(spoolDir), contents.log.files(), g.stop)
	if err != nil {
		return err
	}

	// This is the first write. It comes after the spool has dropped partial downloads, which may fill the disk.
	incarnation, err := durable.NextIncarnation(g.dir.file(incarnationFile), g.started)
	if err != nil {
		return fmt.Errorf("ordered: %w", err)
	}

	// The port may call the handler at once. The loop queues that input until start is done.
	g.port, err = g.openPort(incarnation)
	if err != nil {
		return fmt.Errorf("ordered: open the port: %w", err)
	}

	if err := g.start(incarnation, contents); err != nil {
		g.loop.stop() // Close waits for the port's callbacks.
		return errors.Join(err, g.port.Close())
	}
	return nil
}

// protocol is the name under which groups run on the mesh. Its number changes with the hash of files,
// because every transfer between members with different hashes would fail.
const protocol = "ordered-2"

// openPort opens the port on which the group runs.
func (g *Group) openPort(incarnation uint64) (fabric.Port, error) {
	h := handler{loop: &g.loop, events: &g.events, refusals: &g.refusals}
	if g.cfg.Attach != nil {
		return g.cfg.Attach(h, incarnation)
	}

	self := mesh.Identity{ID: g.cfg.ID, Incarnation: incarnation, Protocol: protocol}
	return mesh.Open(self, g.cfg.Network, h)
}

// start runs the protocol on the group's port.
func (g *Group) start(incarnation uint64, contents *dirContents) (err error) {
	maxFrame := g.port.Capabilities().MaxFrame
	if maxFrame < minFrame {
		return fmt.Errorf("%w: the port's MaxFrame is %d: want at least %d bytes", ErrSettings, maxFrame, minFrame)
	}

	cfg := serviceConfig{
		url:          g.cfg.Network.Peers[g.cfg.ID],
		mode:         g.cfg.mode(),
		maxHistory:   g.cfg.MaxHistory,
		blockSize:    min(maxBlock, maxFrame-maxPacketHeader),
		segmentBytes: segmentBytes,
		maxBacklog:   g.cfg.MaxBacklog,
		timeout:      g.cfg.TransferTimeout,
	}
	g.service, err = startService(cfg, g.cfg.endpointConfig(incarnation), contents, g.now())
	if errors.Is(err, viewchange.ErrState) {
		return damaged(g.dir.file(viewFile), err)
	}
	if errors.Is(err, format.ErrLater) {
		return fmt.Errorf("ordered: %s: %w", g.dir.file(viewFile), err)
	}
	if err != nil {
		return err
	}

	g.endpoint = g.service.endpoint
	g.peers = newPeerTable(g.cfg.ID, g.port, &g.cfg.Network)
	g.driver = endpoint.NewDriver(g.endpoint, g.port)
	g.updateState(&serviceOutput{})

	g.workers.Go(g.writeVotes)
	g.workers.Go(g.writeLog)
	g.workers.Go(func() { g.peers.run(g.stop) })
	g.workers.Go(g.visitFormerVoters)
	g.workers.Go(g.loop.background)
	g.workers.Go(g.loop.serveTicks)
	g.workers.Go(func() {
		g.spool.run(func(op *diskOp) {
			g.loop.post(func(now endpoint.Instant) { g.service.diskDone(now, op) })
		})
	})
	g.loop.begin()
	return nil
}

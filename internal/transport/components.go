package transport

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/auditor"
	"github.com/raftdv/dv/raftdv/status"
)

// components holds the parts of a Transport. Each part owns one concern and lives in the file named
// in its comment. A part may call only the parts that are declared above it, and assemble gives it
// pointers to exactly those that it needs. No part refers to the Transport.
//
// Four kinds of callback lead back up, and each has a single entry point:
//
//   - Ports call a receiver (receive.go).
//   - The mesh calls a controlHandler (control.go).
//   - The fallback calls a FallbackHost and its FallbackPeers (fallback.go).
//   - The driver passes the engine's output to dispatch (dispatch.go).
//
// Locks are acquired in this order: peerSet.mu, membership.refreshMu or orderedStepper.draining,
// the locks of the fallback, driver.mu, and last the locks of single peers and queues.
type components struct {
	env // env.go

	links *network.Links // links.go: the network layer
	ports portSet        // ports.go: the open fabrics
	disk  diskMeter      // disk_meter.go: times the writes to the disk of raft's log
	peers peerSet        // peers.go: the other members

	driver   driver           // driver.go: runs the protocol engine with a lock and a clock
	notifier notifier         // notify.go: logs and publishes events outside the driver's lock
	files    stateFiles       // datadir.go: the files that outlive the process
	prober   diskProber       // disk_probe.go
	audit    *auditor.Service // audit.go: nil unless Config.Audit is set

	stepper     stepper             // step.go: passes received messages to raft
	inOrder     orderedStepper      // order_deliver.go: passes ordered messages to raft
	unreachable unreachableReporter // backpressure.go: reports losses to raft
	snapshots   snapshotter         // snapshot.go
	sender      sender              // send.go: passes outgoing messages to ports
	requests    requestRouter       // requests.go: HTTP requests between members
	router      router              // route.go: follows the route to each peer

	elections  electionTracker   // elections.go: election statistics and events
	orderer    orderer           // order.go: group membership views, and reports on ordered delivery
	rollbacks  rollbackTracker   // rollback.go: reports members that restarted with an older log
	dataCheck  dataCheckReporter // datacheck.go: reports members whose state machine is wrong
	health     healthReporter    // health.go: reports members that are impaired
	placement  placementReporter // placement.go: reports why the leader leads
	membership membership        // membership.go: follows raft's configuration
	writeDelay writeDelay        // catchup.go: delays writes after a start or a stall
	proposer   proposer          // propose.go: retries lost proposals
	answers    heldAnswers       // answers.go: delays the answers to writes until the leader has committed them
	reads      quorumReads       // read.go: linearizable reads that ask a majority instead of the leader
	confirmer  confirmer         // confirm.go: leader confirmation
	monitor    monitor           // activity.go: does the periodic work
	intake     intake            // intake.go: keeps large requests from crowding out raft's goroutines

	clientBytes atomic.Int64 // client_load.go: received from clients, and not yet reported to the engine
}

// assemble connects the components to each other. It performs no I/O and starts no goroutines.
func (t *Transport) assemble() {
	e := &t.env
	ports := &t.ports
	peers := &t.peers
	driver := &t.driver

	e.cfg = t.Config.withDefaults()
	e.cfg.Network.ClusterID = uint64(t.ClusterID)
	e.lg = e.cfg.Network.Logger
	e.localID = t.ID
	e.raft = t.Raft
	e.started = time.Now()
	e.ctx, e.cancel = context.WithCancel(context.Background())

	e.fallback = t.Fallback
	if t.Fallback == nil {
		e.fallback = programFallback{send: e.cfg.SendByProgram}
		e.cfg.RequireFabric = true
	}
	t.ports = portSet{env: e}

	driver.env = e
	driver.ports = ports
	driver.peers = peers
	driver.disk = &t.disk
	driver.output = t.dispatch
	t.notifier = notifier{env: e, driver: driver, wake: newSignal()}
	t.files = stateFiles{
		env:           e,
		driver:        driver,
		viewState:     make(chan []byte, 1),
		peerPositions: make(chan []byte, 1),
		window:        make(chan engine.Window, 1),
	}
	t.prober = diskProber{env: e, driver: driver, disk: &t.disk, requested: newSignal()}

	t.intake.turn = make(chan struct{}, 1)

	t.stepper = stepper{env: e, peers: peers, driver: driver, changes: make(chan queuedChange, maxQueuedChanges)}
	t.stepper.released.init()
	t.unreachable = unreachableReporter{env: e, peers: peers, wake: newSignal()}
	t.snapshots = snapshotter{env: e, peers: peers, driver: driver, stepper: &t.stepper}
	t.sender = sender{env: e, ports: ports, peers: peers, driver: driver, snapshots: &t.snapshots}
	t.requests.init(e, peers, driver)
	t.router = router{env: e, ports: ports, driver: driver, notifier: &t.notifier, requests: &t.requests}

	t.elections = electionTracker{env: e, notifier: &t.notifier}
	t.elections.record.init()
	t.orderer = orderer{
		env:      e,
		peers:    peers,
		driver:   driver,
		notifier: &t.notifier,
		files:    &t.files,
		noViews:  "the members are not known yet",
	}
	t.inOrder = orderedStepper{env: e, peers: peers, driver: driver, stepper: &t.stepper, queued: newSignal()}
	t.rollbacks = rollbackTracker{
		env:      e,
		peers:    peers,
		driver:   driver,
		notifier: &t.notifier,
		errorC:   t.ErrorC,
		byMember: map[fabric.MemberID]status.Rollback{},
	}
	t.dataCheck = dataCheckReporter{env: e, driver: driver, notifier: &t.notifier}
	t.health = healthReporter{env: e, driver: driver, notifier: &t.notifier, transfers: map[status.Cause]uint64{}}
	t.placement = placementReporter{env: e, driver: driver, notifier: &t.notifier}
	t.membership = membership{
		env:       e,
		peers:     peers,
		driver:    driver,
		elections: &t.elections,
		orderer:   &t.orderer,
		health:    &t.health,
		wake:      newSignal(),
		wanted:    e.cfg.Elections,
	}

	t.writeDelay = writeDelay{
		env:        e,
		driver:     driver,
		membership: &t.membership,
		slowLog:    rate.Sometimes{Interval: logInterval},
	}
	t.proposer = proposer{env: e, driver: driver, stepper: &t.stepper, sender: &t.sender, wake: newSignal()}
	t.proposer.intake.slots = make(chan struct{}, maxWaitingCalls)
	t.reads = quorumReads{env: e, driver: driver}
	t.confirmer = confirmer{env: e, driver: driver}
	t.monitor = monitor{env: e, peers: peers, driver: driver, requests: &t.requests}
}

// startWorkers starts the goroutines that act on the engine's output. The ports must be open.
func (t *Transport) startWorkers() {
	if t.cfg.Members != nil {
		t.membership.refresh() // The engine knows the members before Start returns.
		t.wg.Go(func() { t.membership.run(t.links.Ticks()) })
		t.wg.Go(t.prober.run)
	}
	if t.audit != nil {
		t.wg.Go(func() { t.audit.Run(t.ctx) })
	}

	t.wg.Go(t.driver.run)
	t.wg.Go(t.driver.runPublisher)
	t.wg.Go(t.notifier.run)
	t.wg.Go(t.files.run)
	t.wg.Go(t.stepper.run)
	t.wg.Go(t.stepper.runChanges)
	t.wg.Go(t.unreachable.run)
	t.wg.Go(t.sender.run)
	t.wg.Go(t.requests.run)
	t.wg.Go(t.inOrder.run)
	t.wg.Go(t.proposer.run)
}

// newReceiver returns the handler that processes the frames, acks and link changes that arrive on
// the given port.
func (t *Transport) newReceiver(port *network.Fabric) fabric.Handler {
	return &receiver{
		env:       &t.env,
		port:      port,
		peers:     &t.peers,
		driver:    &t.driver,
		stepper:   &t.stepper,
		inOrder:   &t.inOrder,
		snapshots: &t.snapshots,
		router:    &t.router,
	}
}

// newControlHandler returns the handler for the callbacks of p's control streams.
func (t *Transport) newControlHandler(p *peer) *controlHandler {
	return &controlHandler{
		env:        &t.env,
		peer:       p,
		driver:     &t.driver,
		snapshots:  &t.snapshots,
		requests:   &t.requests,
		membership: &t.membership,
	}
}

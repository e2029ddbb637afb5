//go:build !race

package ordered

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/minority"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A serviceSim runs services and their applications on a simulated fabric and simulated disks.
type serviceSim struct {
	*serviceChecker
	net      *sim.Network
	rand     *rand.Rand
	cfg      serviceConfig
	endpoint endpoint.Config
	hosts    []*host // the latest process of each member; nil if it has not started
	disks    []*simDisk
	operator *operator
	names    int // source of unique names

	maxEvents int     // see Config.MaxEvents
	stateSize int     // minimum size of a snapshot
	faultRate float64 // probability that a snapshot fails, or that a received file is damaged

	injector  *minority.Injector // delays or drops frames, unless it is nil
	delivered func(*host)        // if not nil, called when an application has received a message

	// Hooks for planting bugs. They run before and after service.take.
	before func(*host)
	after  func(*host, *serviceOutput)
}

// A host is one simulated process. It takes the place of Group.
type host struct {
	*service
	sim    *serviceSim
	id     fabric.MemberID
	port   *sim.Port
	driver *endpoint.Driver
	timer  time.Duration

	pending  *changeCall
	observed *viewchange.View // the latest view that the operator has checked

	disk     *simDisk
	files    map[string][]byte // those of disk
	diskFree time.Duration     // when the disk has finished its queued operations
	diskErr  error             // result of all appends, if not nil
	perSync  time.Duration     // mean duration of a write to the log
	logErr   error             // result of all writes to the log, if not nil

	queue        []event
	status       queueStatus
	perEvent     time.Duration // mean time that the application needs for an event
	busy         bool          // the application is processing an event
	stuck        bool          // the application does not receive
	app          application
	snapshotErr  error
	sending      map[uint64]digest // pending calls of sendLarge
	results      []largeResult
	warnings     []error
	acknowledged int
	ackView      uint64 // the view before the latest output
}

func newServiceSim(t testing.TB, n int, cfg sim.Config, mode mode) *serviceSim {
	w := &serviceSim{
		serviceChecker: newServiceChecker(mode),
		rand:           rand.New(rand.NewPCG(cfg.Seed, 1)),
		hosts:          make([]*host, n),
		cfg: serviceConfig{
			mode:         mode,
			blockSize:    64,
			segmentBytes: 128,
			maxBacklog:   1 << 30,
			maxHistory:   64 * entryOverhead,
			timeout:      3 * time.Second,
		},
		endpoint:  endpoint.Config{Settings: endpoint.Settings{Window: 16, WindowBytes: 4 << 10}},
		stateSize: 10 << 10,
		maxEvents: 16,
	}

	for range n {
		w.disks = append(w.disks, newSimDisk())
	}
	w.operator = &operator{sim: w}
	w.operator.found(1, simGroupID)

	cfg.Restart = func(id fabric.MemberID, _ uint64) fabric.Handler {
		h := w.newHost(id)
		w.net.After(0, h.attach)
		return h
	}
	var err error
	w.net, err = sim.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *serviceSim) newHost(id fabric.MemberID) *host {
	w.counts["starts"]++
	w.hosts[id-1] = &host{
		sim:      w,
		id:       id,
		sending:  map[uint64]digest{},
		timer:    never,
		status:   newQueueStatus(w.maxEvents),
		perEvent: 100 * time.Microsecond,
		perSync:  2 * time.Millisecond,
	}
	return w.hosts[id-1]
}

func (w *serviceSim) start(ids ...fabric.MemberID) {
	for _, id := range ids {
		h := w.newHost(id)
		if _, err := w.net.Join(id, h); err != nil {
			panic(err)
		}
		h.attach()
	}
}

func (w *serviceSim) voters() (ids []fabric.MemberID) {
	for i := range w.hosts {
		ids = append(ids, fabric.MemberID(i+1))
	}
	return ids
}

func (w *serviceSim) kill(ids ...fabric.MemberID) {
	for _, id := range ids {
		w.net.Kill(id)
		w.hosts[id-1] = nil
	}
}

// running returns the latest process of each member, except those that were ended with kill.
func (w *serviceSim) running() []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h == nil || h.port == nil })
}

// until advances time until f returns true, for no longer than limit, and reports whether it did.
func (w *serviceSim) until(limit time.Duration, f func() bool) bool {
	end := w.net.Now() + limit
	for w.net.Now() < end && w.err == nil {
		if f() {
			return true
		}
		w.net.Advance(time.Millisecond)
	}
	return false
}

// settled reports whether the running processes form a view and have no work left.
func (w *serviceSim) settled() bool {
	all := w.running()
	for _, h := range all {
		b := h.endpoint.ViewChange()
		sameView := h.roster.checkCurrent() == nil && b.ViewID() == all[0].endpoint.ViewChange().ViewID()
		inFullView := sameView && len(h.view.Members) == len(all)
		if !inFullView || b.Wedged() || h.hasWorkLeft() {
			return false
		}
	}
	return true
}

// hasWorkLeft reports whether the process has events, transfers, writes or messages in progress.
func (h *host) hasWorkLeft() bool {
	switch {
	case len(h.queue) > 0, h.busy:
		return true
	case len(h.uploader.uploads) > 0, len(h.downloader.downloads) > 0:
		return true
	case h.backlog.active(), h.isLogging():
		return true
	case len(h.queries.open) > 0, h.endpoint.HasUnstable():
		return true
	}
	return slices.ContainsFunc(h.channels.all, func(c *channel) bool { return c.out.buffered > 0 })
}

// delay returns an exponentially distributed duration.
func (w *serviceSim) delay(mean time.Duration) time.Duration {
	return time.Duration(w.rand.ExpFloat64() * float64(mean))
}

func (w *serviceSim) unique() string {
	w.names++
	return fmt.Sprint("#", w.names)
}

// attach starts the service from the member's disk, unless it is already running.
func (h *host) attach() {
	w := h.sim
	if h.port != nil {
		return
	}

	h.port = w.net.Port(h.id)
	h.disk = w.disks[h.id-1]
	stored := h.reboot()

	cfg := w.endpoint
	cfg.Self = h.id
	cfg.Incarnation = h.port.Incarnation()
	var err error
	h.service, err = startService(w.cfg, cfg, &dirContents{votes: h.disk.votes, log: *stored}, h.instant())
	if err != nil {
		panic(err)
	}

	h.driver = endpoint.NewDriver(h.endpoint, h.port)
	h.act()
}

func (h *host) instant() endpoint.Instant {
	return endpoint.Instant{Mono: h.sim.net.Now(), Clock: h.port.Now()}
}

// later runs f in the process after a delay, unless the process is killed.
func (h *host) later(d time.Duration, f func()) {
	h.port.After(d, func() {
		f()
		h.act()
	})
}

// act checks and performs the service's output, and sets a timer for its next deadline.
func (h *host) act() {
	w := h.sim
	now := h.instant()
	if w.before != nil {
		w.before(h)
	}
	h.setQueue(now, h.status)
	out := h.take(now)
	if w.after != nil {
		w.after(h, &out)
	}

	w.checkOutput(h, &out)
	w.operator.observe(h)
	h.results = append(h.results, out.results...)
	h.warnings = append(h.warnings, out.warnings...)

	if save := out.Save; save != nil {
		h.later(time.Millisecond, func() {
			h.disk.votes = save
			h.endpoint.Saved(h.instant())
		})
	}
	for _, op := range out.disk {
		h.diskFree = max(h.diskFree, now.Mono) + 1 + w.delay(200*time.Microsecond)
		h.later(h.diskFree-now.Mono, func() {
			op.err = h.perform(op)
			h.diskDone(h.instant(), op)
		})
	}
	if out.logWrite != nil {
		h.writeLog(out.logWrite)
	}
	for _, a := range out.archives {
		h.writeArchive(a, nil, nil)
	}

	h.acknowledged += len(out.acknowledged)
	for _, e := range out.ready {
		h.queue = append(h.queue, e)
		h.status.add(&e, 1)
	}
	h.setQueue(now, h.status)
	h.receive()

	h.driver.Transmit(now, &out.Actions)
	h.driver.SendPackets(out.packets)

	if at := h.deadline(); at < h.timer {
		h.timer = at
		h.port.After(max(at-now.Mono, time.Microsecond), func() {
			if h.timer == at {
				h.timer = never
				h.act()
			}
		})
	}
}

func (h *host) perform(op *diskOp) error {
	file, exists := h.files[op.name]
	switch op.kind {
	case diskWrite:
		h.files[op.name] = op.data
		h.sim.counts["backlog files"]++
	case diskAppend:
		file = append(file, slices.Concat(op.blocks...)...)
		if op.last {
			if len(file) > 0 && h.sim.rand.Float64() < h.sim.faultRate {
				file[0]++
			}
			op.digest = bulkhash.Sum(file)
		}
		h.files[op.name] = file
		h.disk.synced[op.name] = op.sync
		return h.diskErr
	case diskRead:
		if !exists {
			return fs.ErrNotExist
		}
		op.data = file[op.offset:][:op.length]
	case diskRemove:
		delete(h.files, op.name)
	}
	return nil
}

func (h *host) create(data []byte) spoolFile {
	name := h.sim.unique()
	h.files[name] = data
	h.disk.synced[name] = true
	return spoolFile{name: name, size: int64(len(data)), digest: bulkhash.Sum(data)}
}

// readFile returns the contents of a file, or nil if it is missing.
func (h *host) readFile(f spoolFile) []byte {
	data := h.files[f.name]
	if int64(len(data)) < f.offset+f.size {
		return nil
	}
	return data[f.offset:][:f.size]
}

func (h *host) takeFile(f spoolFile) []byte {
	h.service.files.release(f.name)
	return h.readFile(f)
}

// receive lets the application process its next event, which takes some time.
func (h *host) receive() {
	if h.busy || h.stuck || len(h.queue) == 0 {
		return
	}

	e := h.queue[0]
	mean := h.perEvent
	if e.callback != nil {
		mean = 50 * time.Millisecond
	}

	h.busy = true
	h.status.inCallback = e.callback != nil
	h.later(h.sim.delay(mean), func() {
		switch {
		case e.query != nil:
			h.queries.reply(&e, h.app.state[:], "")
		case e.callback != nil:
			h.call(e.callback)
		default:
			h.sim.checkEvent(h, &e)
			if e.View == nil && h.sim.delivered != nil {
				h.sim.delivered(h)
			}
		}
		h.queue = h.queue[1:]
		h.busy = false
		h.status.inCallback = false
		h.status.add(&e, -1)
	})
}

// call runs a callback of the application.
func (h *host) call(c *callback) {
	defer h.replica.callbackDone(c)
	w := h.sim
	if c.kind == callRestore {
		copy(h.app.state[:], h.takeFile(c.snapshot.file))
		h.app.whole = false
		w.counts["restores"]++
		return
	}

	state := slices.Concat(h.app.state[:], make([]byte, w.stateSize))
	if c.kind == callSnapshotForDonor {
		h.writeArchive(c.archive, state, h.snapshotErr)
		return
	}
	h.later(w.delay(10*time.Millisecond), func() {
		w.counts["snapshots of logs"]++
		h.replica.logSnapshotWritten(snapshot{version: c.snapshot.version, file: h.create(state)}, h.snapshotErr)
	})
}

// writeArchive writes an archive after a delay, with a new snapshot unless state is nil.
func (h *host) writeArchive(a *archive, state []byte, err error) {
	w := h.sim
	if w.rand.Float64() < w.faultRate {
		err = errors.New("injected failure")
	}

	var writeState func(io.Writer) error
	if state != nil {
		writeState = func(to io.Writer) error { return second(to.Write(state)) }
	}
	copyFile := func(to io.Writer, f spoolFile) error { return second(to.Write(h.readFile(f))) }

	h.later(w.delay(10*time.Millisecond), func() {
		if err != nil {
			w.counts["failed snapshots"]++
			h.donor.archiveWritten(h.instant(), a, spoolFile{}, 0, err)
			return
		}

		var data bytes.Buffer
		indexSize, err := a.write(&data, writeState, copyFile)
		h.donor.archiveWritten(h.instant(), a, h.create(data.Bytes()), indexSize, err)
	})
}

// sendQuery asks all members for their states.
func (h *host) sendQuery() error {
	defer h.act()
	acknowledged := h.sim.lastAcknowledged
	return h.ask(h.instant(), nil, func(q *openQuery) { h.sim.checkReplies(h, q, acknowledged) })
}

func (h *host) sendSmall() error {
	defer h.act()
	_, err := h.send(h.instant(), fabric.ClassAgreed+fabric.Class(h.sim.rand.IntN(2)), []byte(h.sim.unique()))
	return err
}

// sendRandom starts a large message with the given number of random bytes and a unique suffix.
func (h *host) sendRandom(size int) (id uint64) {
	defer h.act()
	name := h.sim.unique()
	data := make([]byte, size)
	rand.NewChaCha8(bulkhash.Sum([]byte(name))).Read(data)
	file := h.create(append(data, name...))

	id, err := h.sendLarge(h.instant(), fabric.ClassAgreed, file)
	if err == nil {
		h.sending[id] = file.digest
	} else {
		delete(h.files, file.name)
	}
	return id
}

// produceNext sends the member's next message for a key, or its seal.
func (h *host) produceNext(k *simKey, seal bool) error {
	defer h.act()
	var body []byte
	if !seal {
		body = append(appendUints(nil, k.sent[h.id]), make([]byte, h.sim.rand.IntN(200))...)
	}

	err := h.produce(h.instant(), &k.Key, body, seal)
	if err == nil {
		k.sent[h.id] += bit(!seal)
		k.sealed[h.id] = seal
	}
	return err
}

// Deliver, Gap, Row, Resolve and Link implement fabric.Handler.
func (h *host) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	h.attach()
	h.sim.injector.Pass(from, h.port, frames, func(frames []fabric.Frame) { h.dispatch(from, frames) })
}

func (h *host) dispatch(from fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		h.sim.counts["frames"]++
		f.Body = bytes.Clone(f.Body)
		h.driver.Dispatch(h.instant(), from, &f, h.service.packet)
	}
	h.act()
}

func (h *host) Gap(fabric.MemberID, fabric.Gap) {}

func (h *host) Row(_ fabric.MemberID, row fabric.Row) {
	h.sim.counts["rows"]++
	h.attach()
	h.driver.Row(h.instant(), &row)
	h.act()
}

func (h *host) Resolve(settled []fabric.Resolution) {
	h.attach()
	for _, r := range settled {
		h.driver.Settle(h.instant(), r.To, r.Ticket, !r.Acked())
	}
	h.act()
}

func (h *host) Link(peer fabric.MemberID, s fabric.LinkState) {
	h.attach()
	h.endpoint.Link(h.instant(), peer, s.Up)
	h.act()
}

package verbs

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// nics simulates NICs with the weakest ordering that RDMA allows. Writes in flight land in any
// order, 64 bytes at a time. Only a completion guarantees that a write and its predecessors have
// landed.
type nics struct {
	mu    sync.Mutex
	rng   *rand.Rand
	pairs []*nicPair // indexed by queue pair number
	cuts  map[[2]*nic]bool
	// tapped, if not nil, is called once with the data of the next slot that is written, and may
	// modify it.
	tapped func(line []byte)
	inline int  // the inline size that queue pairs are granted
	early  bool // planted bug: signal writes before they land
}

func newNICs(seed uint64) *nics {
	return &nics{rng: rand.New(rand.NewPCG(seed, 1)), cuts: map[[2]*nic]bool{}, inline: inlineSizes[0]}
}

// cut suspends or resumes the writes from one NIC to another.
func (all *nics) cut(from, to *nic, on bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.cuts[[2]*nic{from, to}] = on
}

// idle reports whether all writes have landed.
func (all *nics) idle() bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return !slices.ContainsFunc(all.pairs, func(p *nicPair) bool { return p.running })
}

func (all *nics) tap(f func(line []byte)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.tapped = f
}

// nic is a simulated NIC. It is guarded by nics.mu.
type nic struct {
	all     *nics
	removed bool
	user    *openNIC // most recently opened handle, or nil
}

func (d *nic) open() (device, error) {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	if d.removed {
		return nil, errNoCard
	}
	d.user = &openNIC{nic: d}
	d.user.changed.L = &d.user.mu
	return d.user, nil
}

var errNoCard = errors.New("no such NIC")

// setRemoved removes or restores the NIC. As with soft-RoCE, open queue pairs keep working after
// the removal.
func (d *nic) setRemoved(out bool) {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	if d.removed = out; out && d.user != nil {
		d.user.change(&d.user.lost)
	}
}

// openNIC implements device.
type openNIC struct {
	*nic

	mu       sync.Mutex
	changed  sync.Cond
	deadline *time.Timer
	late     bool // the deadline has passed
	woken    bool
	closed   bool
	lost     bool
}

func (d *openNIC) Lost() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for !d.lost && !d.closed {
		d.changed.Wait()
	}
	return errNoCard
}

func (d *openNIC) Wait() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for !d.late && !d.woken && !d.closed {
		d.changed.Wait()
	}
	d.woken = false
	return nil
}

func (d *openNIC) SetDeadline(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.deadline != nil {
		d.deadline.Stop()
	}
	if d.late = time.Until(t) <= 0; d.late {
		d.changed.Broadcast()
		return nil
	}
	var timer *time.Timer
	timer = time.AfterFunc(time.Until(t), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.deadline == timer {
			d.late = true
			d.changed.Broadcast()
		}
	})
	d.deadline = timer
	return nil
}

func (d *openNIC) change(flag *bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	*flag = true
	d.changed.Broadcast()
}

func (d *openNIC) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed = true; d.deadline != nil {
		d.deadline.Stop()
	}
	d.changed.Broadcast()
	return nil
}

// nicPair implements queuePair. It is guarded by nics.mu.
type nicPair struct {
	d         *openNIC
	number    uint32
	near, far []byte
	peer      *nicPair
	writes    []*nicWrite // in flight, oldest first
	ends      []ibv.Completion
	armed     bool
	closed    bool
	running   bool
	stopped   sync.WaitGroup
}

type nicWrite struct {
	ibv.Write
	data  []byte
	lines []int // offsets of the 64-byte chunks that have not landed
}

func (d *openNIC) NewQueuePair(c ibv.Config) (queuePair, ibv.End, int, error) {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	p := &nicPair{d: d, number: uint32(len(d.all.pairs)), near: c.Near, far: c.Far}
	d.all.pairs = append(d.all.pairs, p)
	return p, ibv.End{Number: p.number}, d.all.inline, nil
}

func (p *nicPair) Connect(peer ibv.End, _ ibv.Path) error {
	p.d.all.mu.Lock()
	defer p.d.all.mu.Unlock()
	if int(peer.Number) >= len(p.d.all.pairs) || p.closed {
		return errors.New("no such queue pair")
	}
	p.peer = p.d.all.pairs[peer.Number]
	return nil
}

func (p *nicPair) Post(chain []ibv.Write) error {
	all := p.d.all
	all.mu.Lock()
	defer all.mu.Unlock()
	if p.closed {
		return os.ErrClosed
	}
	for _, w := range chain {
		x := &nicWrite{Write: w, data: p.far[w.Offset:][:w.Length]}
		if int(w.Length) <= all.inline {
			x.data = slices.Clone(x.data)
		}
		for at := 0; at < len(x.data); at += 64 {
			x.lines = append(x.lines, at)
		}
		p.writes = append(p.writes, x)
		if all.early && w.Notify {
			p.peer.complete(ibv.Completion{ID: ibv.Received, Immediate: w.Immediate})
			x.Notify = false
		}
	}
	if !p.running {
		p.running = true
		p.stopped.Go(p.run)
	}
	return nil
}

// run transfers writes to the peer until none remain.
func (p *nicPair) run() {
	all := p.d.all
	all.mu.Lock()
	defer all.mu.Unlock()
	defer func() { p.running = false }()
	for len(p.writes) > 0 && !p.closed {
		if p.peer.closed { // the peer's NIC no longer responds
			for _, w := range p.writes {
				p.complete(ibv.Completion{ID: w.ID, Status: ibv.Unanswered})
			}
			p.writes = nil
			return
		}
		if all.cuts[[2]*nic{p.d.nic, p.peer.d.nic}] {
			all.mu.Unlock()
			time.Sleep(time.Millisecond)
			all.mu.Lock()
			continue
		}
		p.land(all.rng)
		p.finish()
		all.mu.Unlock() // let other goroutines observe partial writes
		runtime.Gosched()
		all.mu.Lock()
	}
}

// land copies one random chunk of a write, unless that write overlaps an earlier one.
func (p *nicPair) land(rng *rand.Rand) {
	i := rng.IntN(min(len(p.writes), 4))
	w := p.writes[i]
	if len(w.lines) == 0 {
		return
	}
	k := rng.IntN(len(w.lines))
	at := w.lines[k]
	for _, before := range p.writes[:i] {
		if before.Offset < w.Offset+w.Length && w.Offset < before.Offset+before.Length {
			return
		}
	}
	w.lines = slices.Delete(w.lines, k, k+1)
	if tapped := p.d.all.tapped; tapped != nil && w.Offset >= 4096 && at == 0 {
		p.d.all.tapped, w.data = nil, slices.Clone(w.data)
		tapped(w.data)
	}
	to := p.peer.near[int(w.Offset)+at:]
	for line := w.data[at:min(at+64, len(w.data))]; len(line) > 0; line, to = line[8:], to[8:] {
		(*atomic.Uint64)(unsafe.Pointer(&to[0])).Store(binary.LittleEndian.Uint64(line))
	}
}

// finish generates completions, in order, for the writes that have fully landed.
func (p *nicPair) finish() {
	for len(p.writes) > 0 && len(p.writes[0].lines) == 0 {
		w := p.writes[0]
		if w.Notify {
			p.peer.complete(ibv.Completion{ID: ibv.Received, Immediate: w.Immediate})
		}
		if w.Signal {
			p.complete(ibv.Completion{ID: w.ID})
		}
		p.writes = p.writes[1:]
	}
}

func (p *nicPair) complete(c ibv.Completion) {
	p.ends = append(p.ends, c)
	if p.armed && (c.ID == ibv.Received || c.Status != 0) {
		p.armed = false
		p.d.change(&p.d.woken)
	}
}

func (p *nicPair) Poll(to []ibv.Completion) int {
	p.d.all.mu.Lock()
	defer p.d.all.mu.Unlock()
	n := copy(to, p.ends)
	p.ends = p.ends[n:]
	return n
}

func (p *nicPair) Arm() error {
	p.d.all.mu.Lock()
	defer p.d.all.mu.Unlock()
	p.armed = true
	return nil
}

func (p *nicPair) Close() {
	p.d.all.mu.Lock()
	p.closed = true
	p.d.all.mu.Unlock()
	p.stopped.Wait()
}

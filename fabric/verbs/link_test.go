package verbs

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// chanHandler forwards frame bodies and link states to channels.
type chanHandler struct {
	bodies chan []byte
	links  chan fabric.LinkState
}

func newChanHandler() *chanHandler {
	return &chanHandler{make(chan []byte, 16), make(chan fabric.LinkState, 16)}
}

func (h *chanHandler) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		h.bodies <- bytes.Clone(frames[i].Body)
	}
}
func (h *chanHandler) Gap(fabric.MemberID, fabric.Gap)            {}
func (h *chanHandler) Row(fabric.MemberID, fabric.Row)            {}
func (h *chanHandler) Resolve([]fabric.Resolution)                {}
func (h *chanHandler) Link(_ fabric.MemberID, s fabric.LinkState) { h.links <- s }

// Frames are not readable on the wire, and a modified frame is not delivered.
func TestFramesAreEncryptedAndAuthenticated(t *testing.T) {
	secret := []byte("nobody else reads this")
	all, a, b := newNICs(1), newChanHandler(), newChanHandler()
	handlers := map[fabric.MemberID]fabric.Handler{1: a, 2: b}
	c := newCluster(t, []fabric.MemberID{1, 2}, handlers, fabrictest.Options{})
	c.cfg.Options = Options{MaxFrame: 1 << 16}
	c.open = func(fabric.MemberID) (func() (device, error), net.Listener) { return (&nic{all: all}).open, listen(t) }
	c.startAll(handlers)
	defer c.close()
	send := func() {
		if err := c.ports[1].Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: secret}}); err != nil {
			t.Fatal(err)
		}
	}
	<-a.links
	<-b.links
	seen := make(chan bool, 1)
	all.tap(func(line []byte) { seen <- bytes.Contains(line, secret[:10]) })
	send()
	if got := <-b.bodies; !bytes.Equal(got, secret) {
		t.Errorf("got %q", got)
	}
	if <-seen {
		t.Error("the frame is sent in plaintext")
	}
	all.tap(func(line []byte) { line[20] ^= 1; seen <- true }) // corrupt the frame header
	send()
	<-seen
	if s := <-b.links; s.Up || !strings.Contains(s.Err.Error(), onesided.ErrProtocol.Error()) {
		t.Errorf("link state after a modified frame = %+v, want down with ErrProtocol", s)
	}
}

var pair = []fabric.MemberID{1, 2}

// One Send may write more slots than the immediate value of a single RDMA write can count. All
// frames must still be delivered.
func TestBatchTooLargeForOneRDMANotificationIsDelivered(t *testing.T) {
	a, b := newChanHandler(), newChanHandler()
	c := reorderingNICs(false).New(t, pair, map[fabric.MemberID]fabric.Handler{1: a, 2: b}, fabrictest.Options{
		QueueBytes: 3 * maxCount * onesided.DefaultSlotSize,
		MaxFrame:   1 << 12,
	})
	defer c.Close()
	<-a.links
	<-b.links
	for _, n := range []int{maxCount, maxCount + 1, 1} {
		batch := make([]fabric.Outgoing, n)
		for i := range batch {
			batch[i] = fabric.Outgoing{To: pair[1:], Lane: fabric.LaneAppend}
		}
		if err := c.Port(1).Send(batch); err != nil {
			t.Fatal(err)
		}
		for range batch {
			<-b.bodies
		}
	}
}

// rowCount counts the rows received from a peer, and reports the count when the last one arrives.
type rowCount struct {
	*chanHandler
	n    int
	last chan int
}

func (h *rowCount) Row(_ fabric.MemberID, r fabric.Row) {
	if h.n++; r.Version == 500 {
		h.last <- h.n
	}
}

// If rows are published faster than the network can carry them, intermediate versions are skipped
// and the latest one still arrives.
func TestSlowNetworkSkipsOutdatedStateUpdates(t *testing.T) {
	a, b := newChanHandler(), &rowCount{chanHandler: newChanHandler(), last: make(chan int, 1)}
	c := reorderingNICs(false).New(t, pair, map[fabric.MemberID]fabric.Handler{1: a, 2: b}, fabrictest.Options{
		QueueBytes: 1 << 18,
		MaxFrame:   1 << 12,
	})
	defer c.Close()
	<-a.links
	<-b.links
	c.Cut(1, 2)
	for version := range uint64(500) {
		if err := c.Port(1).Publish(fabric.Row{Owner: 1, Incarnation: 1, Version: version + 1}, pair[1:]); err != nil {
			t.Fatal(err)
		}
	}
	c.Restore(1, 2)
	if n := <-b.last; n > maxRows+1 {
		t.Errorf("received %d of 500 rows, want at most maxRows+1", n)
	}
}

// If a row does not fit in the send queue, WriteRow must wake the reader goroutine, which retries
// it later.
func TestStateUpdateIsRetriedWhenRDMASendQueueWasFull(t *testing.T) {
	card := &nic{all: newNICs(1)}
	card.all.cuts[[2]*nic{card, card}] = true
	d, err := card.open()
	if err != nil {
		t.Fatal(err)
	}
	m := newMedium(card.open, nil, &Config{})
	near, far := make([]byte, 4096), make([]byte, 4096)
	p, end, inline, err := d.NewQueuePair(ibv.Config{Near: near, Far: far})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if err := p.Connect(end, ibv.Path{}); err != nil {
		t.Fatal(err)
	}
	l := &link{m: m, pair: p, near: near, far: far, inline: inline}
	for n := range maxRows + 1 {
		before := m.wakeups.Load()
		l.WriteRow(0, []byte("a row"))
		if woken := m.wakeups.Load() > before; woken != (n == maxRows) {
			t.Errorf("after row %d: reader woken = %v, want the opposite", n+1, woken)
		}
	}
}

// A postedPair records the lengths of the writes that are posted.
type postedPair struct {
	queuePair
	lengths []uint32
}

func (p *postedPair) Post(chain []ibv.Write) error {
	for _, w := range chain {
		p.lengths = append(p.lengths, w.Length)
	}
	return nil
}

// The NIC would read a longer write later, when the next record may be replacing it.
func TestFlowControlRecordIsSentInline(t *testing.T) {
	p := new(postedPair)
	l := &link{m: newMedium(nil, nil, &Config{}), pair: p, far: make([]byte, 4096), inline: 32}
	l.WriteCredit(make([]byte, 48))
	l.Flush()
	if want := []uint32{32, 16}; !slices.Equal(p.lengths, want) {
		t.Errorf("the writes have %v bytes, want %v", p.lengths, want)
	}
}

// removedDevice is a device whose Wait always fails.
type removedDevice struct{ device }

func (removedDevice) Wait() error { return errors.New("not pollable") }

// Sleep must still pause when it cannot wait on the device.
func TestSleepDoesNotSpinOnRemovedDevice(t *testing.T) {
	m := newMedium(nil, nil, &Config{})
	m.dev.Store(new(device(removedDevice{&openNIC{}})))
	begin := time.Now()
	for range 10 {
		m.Sleep(m.Wakeups())
	}
	if d := time.Since(begin); d < 10*retrySleep {
		t.Errorf("ten sleeps took only %v", d)
	}
}

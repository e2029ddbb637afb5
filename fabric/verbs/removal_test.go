package verbs

import (
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// blockingHandler blocks in Deliver until the channel ends is closed. It forwards the outcome of
// each sent frame to a channel.
type blockingHandler struct {
	nopHandler
	begins, ends chan bool
	settled      chan fabric.Resolution
}

func (h blockingHandler) Deliver(fabric.MemberID, []fabric.Frame) {
	h.begins <- true
	<-h.ends
}

func (h blockingHandler) Resolve(r []fabric.Resolution) {
	for i := range r {
		h.settled <- r[i]
	}
}

// Removing a NIC takes all its links down, and their unacknowledged frames are reported as lost.
// The links recover once the NIC is back and the old sessions have been released.
func TestLinksRecoverAfterNICRemoval(t *testing.T) {
	all, cards := newNICs(1), map[fabric.MemberID]*nic{}
	c := newCluster(t, []fabric.MemberID{1, 2, 3}, nil, fabrictest.Options{QueueBytes: 1 << 18, MaxFrame: 1 << 12})
	c.open = func(id fabric.MemberID) (func() (device, error), net.Listener) {
		cards[id] = &nic{all: all}
		return cards[id].open, listen(t)
	}
	defer c.close()
	h := blockingHandler{begins: make(chan bool), ends: make(chan bool), settled: make(chan fabric.Resolution, 1)}
	leave := sync.OnceFunc(func() { close(h.ends) })
	defer leave()
	c.startAll(map[fabric.MemberID]fabric.Handler{1: nopHandler{}, 2: h, 3: nopHandler{}})
	send := func(from, to fabric.MemberID) {
		t.Helper()
		if err := c.ports[from].Send([]fabric.Outgoing{{To: []fabric.MemberID{to}, Ticket: 1}}); err != nil {
			t.Fatal(err)
		}
	}
	c.up(1, 2)
	c.up(2, 3)
	send(3, 2)
	<-h.begins
	all.cut(cards[2], cards[1], true)
	send(2, 1)

	cards[2].setRemoved(true)
	if r := <-h.settled; !errors.Is(r.Err, fabric.ErrLinkDown) {
		t.Errorf("unexpected resolution %+v", r)
	}
	c.down(2, 1, onesided.ErrNotReady, errNoCard.Error())
	c.down(2, 3, onesided.ErrNotReady, errNoCard.Error())
	all.cut(cards[2], cards[1], false)
	cards[2].setRemoved(false)
	leave()
	c.up(1, 2)
	c.up(2, 3)
	send(2, 1)
	if r := <-h.settled; r.Err != nil {
		t.Errorf("unexpected resolution %+v", r)
	}
}

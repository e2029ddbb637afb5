package snapshot

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"

	"github.com/raftdv/dv/fabric"
)

// result is the outcome of a transfer.
type result struct {
	responded bool
	err       error
}

// send sends a database from member 1 to a peer.
func send(ts *Transfers, to *fakePeer, db io.Reader, size int) <-chan result {
	end := make(chan result, 1)
	m := snap.NewMessage(snapMsg(1, uint64(to.id)), io.NopCloser(db), int64(size))
	ts.Send(to, &Message{Message: m.Message, ReadCloser: m.ReadCloser, TotalSize: m.TotalSize},
		func(responded bool, err error) { end <- result{responded, err} })
	return end
}

// lossy is a network between two members that drops a percentage of frames.
type lossy struct {
	mu      sync.Mutex
	rand    *rand.Rand
	percent int
	lost    int
}

func (l *lossy) loses() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost := l.rand.IntN(100) < l.percent
	if lost {
		l.lost++
	}
	return lost
}

// connect wires up one direction of the network. Frames that are sent to the fake peer "to" are
// delivered to the Transfers "at", as if the fake peer "from" had sent them. Their acks and losses
// are reported to sender.
func (l *lossy) connect(to *fakePeer, at *Transfers, from *fakePeer, sender *Transfers) {
	to.deliver = func(f fabric.Outgoing) {
		lost := l.loses()
		if !lost {
			at.Receive(from, &fabric.Frame{Prefix: f.Prefix[0], Body: f.Body})
		}
		if f.Ticket != 0 {
			sender.Settled(f.Ticket, lost)
		}
	}
}

// A database arrives intact despite frame loss in both directions.
func TestTransferSurvivesFrameLoss(t *testing.T) {
	for _, percent := range []int{0, 20} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newTransfers(t, 1), newTransfers(t, 2)
			a.cfg.Stall, b.cfg.Stall = time.Hour, time.Hour
			toA, toB := newPeer(t, 1), newPeer(t, 2)
			net := &lossy{rand: rand.New(rand.NewPCG(1, 1)), percent: percent}
			net.connect(toB, b, toA, a)
			net.connect(toA, a, toB, b)
			db := randomDB(40*Chunk + 7)
			if end := <-send(a, toB, bytes.NewReader(db), len(db)); end.err != nil || !end.responded {
				t.Fatalf("%d%% loss: transfer failed: %+v", percent, end)
			}
			file, err := b.cfg.Snapshotter.(*snap.Snapshotter).DBFilePath(1)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, db) {
				t.Errorf("%d%% loss: saved %d bytes, %v; want the %d bytes that were sent", percent, len(got), err, len(db))
			}
			if (net.lost > 0) != (percent > 0) {
				t.Errorf("%d frames were lost at a loss rate of %d%%", net.lost, percent)
			}
		})
	}
}

// A sender that has no flow-control credit pauses between attempts to send instead of spinning.
func TestSenderPausesWithoutFlowControlCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, 2)
		p.full = true
		if end := <-send(newTransfers(t, 1), p, bytes.NewReader(randomDB(100)), 100); end.err == nil || end.responded {
			t.Errorf("result = %+v, want an error and no response", end)
		}
		if most := int(time.Second/resyncEvery) + 10; p.tries > most {
			t.Errorf("%d send attempts before the one-second timeout, want at most %d", p.tries, most)
		}
	})
}

// If the receiver consumes nothing, the sender reads at most its own window from the source,
// whatever window the receiver advertises. The transfer then times out.
func TestStalledReceiverLimitsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, p := newTransfers(t, 1), newPeer(t, 2)
		source := bytes.NewReader(randomDB(4 << 20))
		end := send(ts, p, source, source.Len())
		synctest.Wait()
		if !p.got(func(h header) bool { return h.kind == kindOpen }) {
			t.Fatal("the transfer was not opened")
		}
		if err := p.sendTo(ts, header{kind: kindProgress, transfer: ts.next, total: 1 << 40}, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if !p.got(func(h header) bool { return h.kind == kindData && h.offset == testWindow-Chunk }) {
			t.Error("the sender did not fill the window")
		}
		if end := <-end; end.err == nil || !end.responded {
			t.Errorf("result with a stalled receiver = %+v, want an error after a response", end)
		}
		if read := int(source.Size()) - source.Len(); read != testWindow {
			t.Errorf("read %d bytes from the source, want the window of %d", read, testWindow)
		}
		if !p.got(func(h header) bool { return h.kind == kindAbort }) {
			t.Error("the sender did not send an abort frame")
		}
	})
}

// An acknowledgment wakes the sender. A loss also makes the sender ask where to resume.
func TestFrameAckOrLossWakesSender(t *testing.T) {
	s := &sender{id: 7, wake: make(chan struct{}, 1)}
	ts := &Transfers{outgoing: map[uint64]*sender{s.id: s}}
	ts.Settled(8, false)
	if len(s.wake) != 0 {
		t.Error("the sender was woken by another transfer's ticket")
	}
	ts.Settled(s.id, false)
	if len(s.wake) != 1 || s.resync.Load() {
		t.Errorf("after an ack: %d wake-ups, want 1 and no resync", len(s.wake))
	}
	<-s.wake
	ts.Settled(s.id, true)
	if len(s.wake) != 1 || !s.resync.Load() {
		t.Errorf("after a loss: %d wake-ups, want 1 and a resync", len(s.wake))
	}
}

// If the receiver asks to resume from data that the sender has already discarded, the request is
// stale and the sender asks again. If it asks to resume beyond the data that was read, the transfer
// fails.
func TestStaleResendRequestDoesNotFailTransfer(t *testing.T) {
	s := &sender{ts: newTransfers(t, 1), to: newPeer(t, 2), base: 2 * Chunk, read: 3 * Chunk, next: 3 * Chunk, wake: make(chan struct{}, 1)}
	s.answer(header{kind: kindRewind, offset: Chunk, total: testWindow}, "")
	if done, _, err := s.handleAnswers(); done || err != nil || s.next != 3*Chunk || !s.resync.Load() {
		t.Errorf("stale rewind: done = %v, err = %v, next byte = %d; want only a resync", done, err, s.next)
	}
	s.answer(header{kind: kindRewind, offset: 4 * Chunk, total: testWindow}, "")
	if done, _, err := s.handleAnswers(); !done || err == nil {
		t.Errorf("rewind beyond the data read: done = %v, err = %v; want a failure", done, err)
	}
}

// CancelSends cancels transfers to a peer's previous incarnation, and spares those to the current
// one.
func TestCancelSendsKeepsTransfersToCurrentPeerProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts := newTransfers(t, 1)
		to := func(id fabric.MemberID, incarnation uint64) <-chan result {
			p := newPeer(t, id)
			p.incarnation = incarnation
			return send(ts, p, bytes.NewReader(nil), 0)
		}
		old, next, other := to(2, 1), to(2, 2), to(3, 1)
		ended := func(want ...bool) {
			t.Helper()
			synctest.Wait()
			for i, end := range []<-chan result{old, next, other} {
				if got := len(end) == 1; got != want[i] {
					t.Errorf("transfer %d ended: %v, want %v", i, got, want[i])
				}
			}
		}
		ended(false, false, false)
		ts.CancelSends(2, 2, io.EOF)
		ended(true, false, false)
		ts.CancelSends(2, 0, io.EOF) // Incarnation 0 cancels the transfers to every incarnation.
		ended(true, true, false)
		if end := <-old; end.err != io.EOF {
			t.Errorf("transfer ended with %v, want EOF", end.err)
		}
	})
}

func TestReceiverLearnsTheGroupOfEachSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newTransfers(t, 1), newTransfers(t, 2)
		toA, toB := newPeer(t, 1), newPeer(t, 2)
		net := &lossy{rand: rand.New(rand.NewPCG(1, 1))}
		net.connect(toB, b, toA, a)
		net.connect(toA, a, toB, b)

		groups := make(chan uint64, 1)
		b.cfg.Consume = func(_ context.Context, in *Incoming) error {
			groups <- in.Group
			return nil
		}

		for _, want := range []uint64{7, 0, 1 << 63} {
			m := snap.NewMessage(snapMsg(1, 2), io.NopCloser(bytes.NewReader(randomDB(100))), 100)
			end := make(chan error, 1)
			a.Send(toB, &Message{Message: m.Message, Group: want, ReadCloser: m.ReadCloser, TotalSize: m.TotalSize},
				func(_ bool, err error) { end <- err })
			if err := <-end; err != nil {
				t.Fatal(err)
			}
			if got := <-groups; got != want {
				t.Errorf("group = %d, want %d", got, want)
			}
		}
	})
}

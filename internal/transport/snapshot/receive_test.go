package snapshot

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

func marshal(t *testing.T, m *raftpb.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// A snapshot without a term is rejected like any other such message. Otherwise a candidate's Raft
// would fall back to term 0 and forget its vote.
func TestSnapshotWithoutTermIsRejected(t *testing.T) {
	m := snapMsg(1, 2)
	m.Term = nil
	_, err := newTransfers(t, 2).newReceiver(newPeer(t, 1), 7, noDatabase, marshal(t, m))
	if refused, ok := errors.AsType[*wire.RefusedError](err); !ok || refused.Reason != wire.RefusedUnsafe {
		t.Errorf("newReceiver() = %v, want RefusedUnsafe", err)
	}
}

// An empty entry takes two bytes in the message but about a hundred in memory, so the number of
// entries is limited to wire.MaxNested.
func TestSnapshotMessageWithTooManyEntriesIsRejected(t *testing.T) {
	body := marshal(t, snapMsg(1, 2))
	ts, p := newTransfers(t, 2), newPeer(t, 1)
	open := func() error {
		_, err := ts.newReceiver(p, 7, noDatabase, body)
		return err
	}
	const fieldEntries = 7 // the protobuf field number of raftpb.Message.Entries
	for range wire.MaxNested {
		body = protowire.AppendBytes(protowire.AppendTag(body, fieldEntries, protowire.BytesType), nil)
	}
	if err := open(); err != nil {
		t.Errorf("at the bound: %v", err)
	}
	body = protowire.AppendBytes(protowire.AppendTag(body, fieldEntries, protowire.BytesType), nil)
	if err := open(); !errors.Is(err, wire.ErrBadMessage) {
		t.Errorf("above the bound: got %v, want %v", err, wire.ErrBadMessage)
	}
}

// Invalid frames from a Byzantine peer must not crash a member or exhaust its memory.
func TestInvalidFramesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, p := newTransfers(t, 2), newPeer(t, 1)
		open, forged := marshal(t, snapMsg(1, 2)), marshal(t, snapMsg(9, 2))
		for name, c := range map[string]struct {
			h    header
			body []byte
		}{
			"garbage":        {header{kind: kindOpen, transfer: 100, total: 10}, []byte("no message")},
			"another sender": {header{kind: kindOpen, transfer: 101, total: 10}, forged},
			"unknown resume": {header{kind: kindOpen, transfer: 102, offset: 5, total: 10}, open},
			"absurd size":    {header{kind: kindOpen, transfer: 103, total: 1 << 63}, open},
		} {
			if p.sendTo(ts, c.h, c.body) == nil || len(ts.incoming) > 0 {
				t.Errorf("%s: accepted", name)
			}
		}
		for _, h := range []header{
			{kind: kindData, transfer: 999},
			{kind: kindAbort, transfer: 999},
			{kind: kindDone, transfer: 999},
			{kind: kindProgress, transfer: 999, offset: 1},
		} {
			if err := p.sendTo(ts, h, nil); err != nil {
				t.Errorf("%v for an unknown transfer: %v", h, err)
			}
		}
		if err := p.sendTo(ts, header{kind: kindOpen, transfer: 104, total: 10}, open); err != nil {
			t.Fatal(err)
		}
		if err := p.sendTo(ts, header{kind: kindData, transfer: 104}, make([]byte, 11)); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); len(ts.incoming) != 0 {
			t.Error("a transfer that exceeded its declared size was not aborted")
		}
		for i := range uint64(maxIncoming) {
			if err := p.sendTo(ts, header{kind: kindOpen, transfer: 200 + i, total: 10}, open); err != nil {
				t.Fatal(err)
			}
		}
		if p.sendTo(ts, header{kind: kindOpen, transfer: 300, total: 10}, open) == nil {
			t.Error("accepted more than maxIncoming snapshots")
		}
	})
}

// A receiver rejects a snapshot while it cannot respond to the sender, and accepts it afterwards.
func TestSnapshotIsRejectedWhileReceiverCannotReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, p := newTransfers(t, 2), newPeer(t, 1)
		open := func() error {
			return p.sendTo(ts, header{kind: kindOpen, transfer: 7, total: 10}, marshal(t, snapMsg(1, 2)))
		}
		p.noRoute = true
		if err := open(); err == nil || len(ts.incoming) > 0 {
			t.Errorf("starting a transfer without a route for responses returned %v, want it rejected", err)
		}
		p.noRoute = false
		if err := open(); err != nil || len(ts.incoming) != 1 {
			t.Errorf("starting a transfer with a route for responses returned %v, want it accepted", err)
		}
	})
}

// The result is repeated to a sender that missed it, and Raft receives the snapshot only once.
func TestTransferResultIsRepeatedToSenderThatMissedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, taken := newTransfers(t, 2), 0
		ts.cfg.Process = func(context.Context, *raftpb.Message) error { taken++; return nil }
		for range 2 {
			p := newPeer(t, 1) // Use a new Peer value, as if the peer had been removed and added again.
			if err := p.sendTo(ts, header{kind: kindOpen, transfer: 7, total: noDatabase}, marshal(t, snapMsg(1, 2))); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if !p.got(func(h header) bool { return h.kind == kindDone && h.transfer == 7 }) || taken != 1 {
				t.Errorf("sent %+v and passed the snapshot to Raft %d times, want a done frame and 1", p.sent, taken)
			}
		}
	})
}

// arriving returns a receiver for a database of the given size.
func arriving(t *testing.T, size uint64) *receiver {
	r, err := newTransfers(t, 2).newReceiver(newPeer(t, 1), 7, size, marshal(t, snapMsg(1, 2)))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// The data is intact however it is read, and the reported progress never exceeds the consumed
// bytes.
func TestReceivedDataIsReadIntact(t *testing.T) {
	db := randomDB(3*Chunk + 100)
	begin := func() *receiver {
		r := arriving(t, uint64(len(db)))
		for rest, offset := db, 0; len(rest) > 0; offset = len(db) - len(rest) {
			size := min(Chunk, len(rest))
			r.data(header{offset: uint64(offset)}, rest[:size])
			rest = rest[size:]
		}
		return r
	}
	for name, take := range map[string]func(r *receiver) ([]byte, error){
		"io.Copy": func(r *receiver) ([]byte, error) {
			var b bytes.Buffer
			_, err := io.Copy(&b, r)
			return b.Bytes(), err
		},
		"small reads": func(r *receiver) ([]byte, error) { return io.ReadAll(iotest.OneByteReader(r)) },
		"both": func(r *receiver) ([]byte, error) {
			b := make([]byte, Chunk+1)
			if _, err := io.ReadFull(r, b); err != nil {
				return nil, err
			}
			w := bytes.NewBuffer(b)
			_, err := r.WriteTo(w)
			return w.Bytes(), err
		},
	} {
		r := begin()
		if got, err := take(r); err != nil || !bytes.Equal(got, db) {
			t.Errorf("%s: got %d bytes, %v; want the %d bytes that were received", name, len(got), err, len(db))
		}
		if r.consumed != r.size || r.queued != 0 || r.progress() != r.size {
			t.Errorf("%s: %d of %d bytes consumed, %d still queued", name, r.consumed, r.size, r.queued)
		}
	}
	r := begin()
	if _, err := r.WriteTo(shortWriter{}); !errors.Is(err, io.ErrShortWrite) || r.consumed != 10 || r.progress() != 0 {
		t.Errorf("short write of 10 bytes: error %v, consumed %d, progress %d; want ErrShortWrite, 10, 0", err, r.consumed, r.progress())
	}
	r = begin()
	r.fail(errSilent)
	if _, err := r.WriteTo(io.Discard); !errors.Is(err, errSilent) {
		t.Errorf("WriteTo() on a failed transfer = %v, want errSilent", err)
	}
}

type shortWriter struct{}

func (shortWriter) Write([]byte) (int, error) { return 10, io.ErrShortWrite }

// Small frames are packed into full buffers, so that the flow-control window also bounds the
// receiver's memory.
func TestSmallFramesArePackedIntoChunks(t *testing.T) {
	r := arriving(t, 10*Chunk)
	for i := range uint64(2*Chunk + 1) {
		r.data(header{offset: i}, []byte{1})
	}
	if len(r.queue) != 3 || r.queued != 2*Chunk+1 {
		t.Errorf("%d bytes are queued in %d chunks of %d bytes, want 3 chunks", r.queued, len(r.queue), Chunk)
	}
}

// No frame of a transfer makes the receiver panic or hang.
func FuzzTransfer(f *testing.F) {
	seed, err := proto.Marshal(snapMsg(1, 2))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed, uint64(4), byte(kindData), uint64(0), []byte("data"))

	f.Fuzz(func(t *testing.T, message []byte, total uint64, k byte, offset uint64, body []byte) {
		synctest.Test(t, func(t *testing.T) {
			ts := newTransfers(t, 2)
			p := newPeer(t, 1)
			_ = p.sendTo(ts, header{kind: kindOpen, transfer: 7, total: total}, message)
			_ = p.sendTo(ts, header{kind: kind(k), transfer: 7, offset: offset, total: total}, body)
			synctest.Wait()
		})
	})
}

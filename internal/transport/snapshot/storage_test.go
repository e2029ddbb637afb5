package snapshot

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A streamer sends source, and passes what it receives to save.
type streamer struct {
	raft.Storage
	source    io.Reader
	save      func(io.Reader) error
	discarded int
}

func (s *streamer) OpenSnapshot(context.Context) (*raftpb.SnapshotMetadata, io.ReadCloser, error) {
	return snapMsg(1, 2).Snapshot.Metadata, io.NopCloser(s.source), nil
}

func (s *streamer) SaveSnapshot(_ context.Context, _ *raftpb.SnapshotMetadata, r io.Reader) ([]byte, error) {
	return []byte("name"), s.save(r)
}

func (s *streamer) DiscardSnapshot([]byte) { s.discarded++ }

// transferBetween sends the snapshot of one storage to another, over a network that loses a percentage of
// the frames. It returns the Data of the received snapshot, and the sender's result.
func transferBetween(t *testing.T, from, to raft.Storage, loss int) (data []byte, err error) {
	a, b := newTransfers(t, 1), newTransfers(t, 2)
	a.cfg.Stall = time.Hour
	b.cfg.Stall = time.Hour
	toA, toB := newPeer(t, 1), newPeer(t, 2)
	net := &lossy{rand: rand.New(rand.NewPCG(1, uint64(loss))), percent: loss}
	net.connect(toB, b, toA, a)
	net.connect(toA, a, toB, b)

	b.cfg.Consume = func(ctx context.Context, in *Incoming) error {
		_, err := in.Save(ctx, to)
		data = in.Message.Snapshot.Data
		return err
	}

	src, err := Open(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()

	ended := make(chan error, 1)
	a.Send(toB, src.Message(snapMsg(1, 2)), func(_ bool, err error) { ended <- err })
	err = <-ended
	b.Stop()
	return data, err
}

func TestStreamOfUnknownSizeArrivesIntact(t *testing.T) {
	for _, size := range []int{0, 1, Chunk, Chunk + 1, testWindow + 7} {
		for _, loss := range []int{0, 20} {
			synctest.Test(t, func(t *testing.T) {
				want := randomDB(size)
				from := &streamer{source: iotest.DataErrReader(bytes.NewReader(want))}

				got, err := transferBetween(t, from, raft.NewMemoryStorage(), loss)
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("with %d%% loss, %d bytes arrived as %d, and the error is %v", loss, size, len(got), err)
				}
			})
		}
	}
}

func TestStreamerReceivesSnapshotOfPlainStorageUnderItsOwnName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snap := snapMsg(1, 2).Snapshot
		snap.Data = randomDB(Chunk + 1)
		from := raft.NewMemoryStorage()
		if err := from.ApplySnapshot(snap); err != nil {
			t.Fatal(err)
		}

		var saved bytes.Buffer
		to := &streamer{save: func(r io.Reader) error {
			_, err := saved.ReadFrom(r)
			return err
		}}
		name, err := transferBetween(t, from, to, 0)
		if err != nil || string(name) != "name" || !bytes.Equal(saved.Bytes(), snap.Data) {
			t.Errorf("%d bytes were saved as %.10q, and the error is %v", saved.Len(), name, err)
		}
	})
}

// A truncated archive fails with the error that io.ReadFull also uses for a short last chunk.
func TestFailedStreamIsNotTakenForShortOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := io.MultiReader(bytes.NewReader(randomDB(Chunk+1)), iotest.ErrReader(io.ErrUnexpectedEOF))
		to := &streamer{save: func(io.Reader) error { return nil }} // It does not read to the end.

		_, err := transferBetween(t, &streamer{source: source}, to, 0)
		if !errors.Is(err, io.ErrUnexpectedEOF) || to.discarded != 1 {
			t.Errorf("the error is %v and %d snapshots were discarded, want the source's error and 1",
				err, to.discarded)
		}
	})
}

func TestOpenRefusesStorageWithoutSnapshot(t *testing.T) {
	for name, s := range map[string]raft.Storage{
		"empty":     raft.NewMemoryStorage(),
		"panicking": struct{ raft.Storage }{},
	} {
		if _, err := Open(t.Context(), s); err == nil {
			t.Errorf("Open accepted the %s storage", name)
		}
	}
}

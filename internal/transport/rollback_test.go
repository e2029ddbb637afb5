package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

// Both members restart, and the second one has lost log entries. Only the first member's
// PeerPositionsFile records how long that log was.
func TestDiskRollbackIsDetectedAfterAllMembersRestart(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		live := func(index uint64, logged func(zapcore.Entry) error) []*node {
			var options []nodeOptions
			for i, last := range []uint64{139, index} {
				options = append(options, nodeOptions{logged: logged, config: Config{
					PeerPositionsFile: filepath.Join(dir, []string{"first", "second"}[i]),
					LogPosition:       func() (term, lastTerm, lastIndex uint64) { return 2, 2, last },
				}})
			}
			return startNodes(t, options...)
		}
		stop := func(nodes []*node) {
			for _, n := range nodes {
				n.stop()
			}
		}
		nodes := live(139, nil)
		poll.Until(t, "member 1 knows member 2's log position", func() bool {
			g := &nodes[0].dv.driver
			g.mu.Lock()
			defer g.mu.Unlock()
			lastIndex := binary.LittleEndian.AppendUint64(nil, 139)
			return bytes.Contains(g.engine.Rollback.PeerPositions(), lastIndex)
		})
		stop(nodes)

		nodes = live(38, nil)
		for _, n := range nodes {
			poll.Until(t, "the member reports the disk rollback", func() bool {
				return len(n.dv.State().Rollbacks) > 0
			})
			r := n.dv.State().Rollbacks[0]
			wantRollback := status.Rollback{
				Member:   2,
				Previous: status.LogPosition{Term: 2, LastTerm: 2, LastIndex: 139},
				Current:  status.LogPosition{Term: 2, LastTerm: 2, LastIndex: 38},
				Count:    1,
			}
			if n.id == 2 {
				wantRollback.WaitsFor = []fabric.MemberID{1}
			}
			if diff := cmp.Diff(wantRollback, r, cmpopts.IgnoreFields(r, "Time")); diff != "" {
				t.Errorf("member %s reports another rollback (-want +got):\n%s", n.id, diff)
			}

			want := "member 2 was rolled back from index 139 (term 2) to 38 (term 2)"
			if n.id == 2 {
				want += ", according to member 1"
			}
			poll.Until(t, "the member publishes the event", func() bool {
				events, _, _ := n.dv.EventsAfter(0)
				return slices.ContainsFunc(events, func(e status.Event) bool {
					return e.Member == n.member() && e.Peer == 2 && e.String() == want
				})
			})
		}
		stop(nodes)

		if err := os.WriteFile(filepath.Join(dir, "first"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		warned := make(chan struct{}, 100)
		stop(live(38, func(e zapcore.Entry) error {
			if e.Message == "failed to read the saved log positions of peers; only running members can detect that a peer's disk was rolled back" {
				warned <- struct{}{}
			}
			return nil
		}))
		if len(warned) != 1 {
			t.Errorf("%d members warned about the corrupt file, want 1", len(warned))
		}
	})
}

func TestLogRollbackIsReportedOnErrorChannel(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		position := func() (term, lastTerm, lastIndex uint64) { return 2, 2, 38 }
		ofLeader := func() (term, lastTerm, lastIndex uint64) { return 2, 2, 139 }
		nodes := startNodes(t,
			nodeOptions{config: Config{LogPosition: ofLeader}},
			nodeOptions{config: Config{LogPosition: position}})
		onRoute(t, mesh.FabricStream, nodes[0], nodes[1])
		nodes[0].tr.Send([]*raftpb.Message{
			{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(2)), Commit: new(uint64(139))},
		})
		poll.Until(t, "the member receives a fatal error", func() bool { return len(nodes[1].errorC) > 0 })
		if err, ok := errors.AsType[*RollbackError](<-nodes[1].errorC); !ok ||
			*err != (RollbackError{Leader: 1, Commit: 139, LastIndex: 38}) {
			t.Errorf("ErrorC received %v, want a RollbackError from index 139 to 38", err)
		}
	})
}

// An incarnation derived from a file that cannot be updated would be reused by the next process.
func TestIncarnationsDifferWhenTheFileCannotBeWritten(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "incarnation")
		if err := os.MkdirAll(filepath.Join(file+".tmp", "x"), 0o700); err != nil {
			t.Fatal(err)
		}
		seen := map[uint64]bool{}
		for range 2 {
			// Store an incarnation far ahead of the clock, as if the clock had been set back.
			if err := os.WriteFile(file, []byte("9000000000000000000"), 0o600); err != nil {
				t.Fatal(err)
			}
			n := newNode(t, 1, nodeOptions{})
			n.start(t, nodeOptions{config: Config{IncarnationFile: file}})
			seen[n.dv.State().Incarnation] = true
			n.stop()
		}
		if len(seen) != 2 {
			t.Errorf("incarnations of two processes = %v, want two distinct values", seen)
		}
	})
}

// Each disk rollback event has a log message and updates the member's status.
func TestDiskRollbackEventsUpdateState(t *testing.T) {
	spot := func(term, lastTerm, lastIndex uint64) wire.LogPosition {
		return wire.LogPosition{Term: term, LastTerm: lastTerm, LastIndex: lastIndex}
	}
	rb := &rollbackTracker{notifier: &notifier{wake: newSignal()}, byMember: map[fabric.MemberID]status.Rollback{}}
	for _, c := range []struct {
		event  engine.RollbackEvent
		text   string
		mended bool
	}{
		{
			engine.RollbackEvent{Kind: engine.RollbackDetected, Previous: spot(7, 0, 139), Current: spot(7, 6, 38)},
			"member 2 was rolled back from index 139 to 38 (term 6)",
			false,
		},
		{
			engine.RollbackEvent{Kind: engine.RollbackRecovered, Took: 420 * time.Millisecond},
			"member 2 recovered 0.4 s after its disk rollback",
			true,
		},
		{
			engine.RollbackEvent{Kind: engine.RollbackDetected, Previous: spot(7, 6, 38), Current: spot(6, 6, 38)},
			"member 2 was rolled back from term 7 to term 6",
			false,
		},
		{
			engine.RollbackEvent{Kind: engine.RollbackWithheld, WaitsFor: []fabric.MemberID{1, 3}},
			"member 2 was rolled back, and withholds its vote until a candidate is known to have all entries of " +
				"member 1 and member 3. " + (&status.Rollback{WaitsFor: []fabric.MemberID{1}}).Advice(),
			false,
		},
	} {
		c.event.Member = 2
		if got := rollbackText(&c.event); got != c.text {
			t.Errorf("got %q, want %q", got, c.text)
		}
		rb.handle(&c.event)
		if r := rb.byMember[2]; r.Recovered != c.mended {
			t.Errorf("unexpected state after %q: %+v", c.text, r)
		}
	}
	if n := rb.byMember[2].Count; n != 2 {
		t.Errorf("Count = %d, want 2", n)
	}
}

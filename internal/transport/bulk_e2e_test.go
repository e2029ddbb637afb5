//go:build e2e

package transport

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// The tests in this file send many megabytes, which takes seconds under the race detector.

// A message that is too large for the current route uses the next fabric that can carry it.
func TestOversizedMessageUsesNextFabric(t *testing.T) {
	t.Parallel()

	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	onRoute(t, mesh.FabricUDP, nodes...)
	a, b := nodes[0], nodes[1]
	for i, size := range []int{1 << 20, a.dv.ports.list[0].MaxFrame, a.dv.ports.stream().MaxFrame + 1} {
		want := appendMsg(a.id, b.id, uint64(i+1), strings.Repeat("y", size))
		a.tr.Send([]*raftpb.Message{want})
		arrives(t, a, b, want)
	}
}

// A message that exceeds shm's frame size is sent over another fabric.
func TestLargeMessagesArriveWithShm(t *testing.T) {
	t.Parallel()

	o := nodeOptions{config: withShm(t)}
	nodes := startNodes(t, o, o)
	onRoute(t, mesh.FabricShm, nodes...)
	a, b := nodes[0], nodes[1]
	for i, size := range []int{1 << 20, a.dv.ports.list[0].MaxFrame - 1000, a.dv.ports.list[0].MaxFrame} {
		want := appendMsg(a.id, b.id, uint64(i+1), strings.Repeat("y", size))
		a.tr.Send([]*raftpb.Message{want})
		arrives(t, a, b, want)
	}
}

// A transfer resumes after its connections are cut and after its route changes.
func TestSnapshotResumesAfterInterruption(t *testing.T) {
	t.Parallel()

	for _, route := range hostFabrics {
		t.Run(route, func(t *testing.T) {
			o := nodeOptions{config: onlyFabric(t, route)}
			o.config.SnapshotWindow = minSnapshotWindow
			nodes := startNodes(t, o, o)
			onRoute(t, route, nodes...)
			a, b := nodes[0], nodes[1]
			db := randomDB(4 << 20)
			// Cutting the TCP connections also disables udp and shm, which depend on them.
			cut := func() { a.conns.cut(); b.conns.cut() }
			end := sendSnap(a, 2, 1, &slowReader{Reader: bytes.NewReader(db), at: 1 << 20, action: cut}, len(db))
			wantEnd(t, end, true)
			wantSaved(t, b, 1, db)
		})
	}
	t.Run("route changes", func(t *testing.T) {
		o := nodeOptions{config: Config{SnapshotWindow: minSnapshotWindow}}
		nodes := startNodes(t, o, o)
		onRoute(t, mesh.FabricUDP, nodes...)
		a, b := nodes[0], nodes[1]
		// Simulate a loss on the stream fabric, so that the transfer starts on udp instead.
		loseSnapshot(a, a.dv.ports.stream())
		db := randomDB(4 << 20)
		var udp uint64
		end := sendSnap(a, 2, 1, &slowReader{Reader: bytes.NewReader(db), at: 1 << 20, action: func() {
			udp = bulkFrames(a.dv.ports.list[0])
			a.dv.ports.list[0].Port.(interface{ Disconnect(fabric.MemberID) }).Disconnect(2)
		}}, len(db))
		wantEnd(t, end, true)
		wantSaved(t, b, 1, db)
		if stream := bulkFrames(a.dv.ports.stream()); udp == 0 || stream == 0 {
			t.Errorf("%d frames were sent over udp and %d over the stream, want some over each", udp, stream)
		}
	})
}

// slowReader calls action once the given number of bytes has been read.
type slowReader struct {
	io.Reader
	at     int
	action func()
	read   int
}

func (s *slowReader) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.read += n
	if s.action != nil && s.read >= s.at {
		s.action()
		s.action = nil
	}
	return n, err
}

func TestPeerHTTPRequestsUseRelayOnlyWhileLinkIsCut(t *testing.T) {
	for name, tc := range map[string]struct{ tls, oneWay bool }{"plaintext": {}, "tls": {tls: true}, "one-way cut": {oneWay: true}} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			w := startProxied(t, 3, func(_ int, o *nodeOptions) {
				if tc.tls {
					o.tls = testTLS(t)
				}
			})
			a, b := w.nodes[0], w.nodes[1]
			requestArrives(t, a, b)

			// The link is cut while a request is being served.
			b.dv.HandleRequests(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				w.links.Cut(fabric.MemberID(b.id), fabric.MemberID(a.id))
				if !tc.oneWay {
					w.cut(a, b, true)
				}
			}))
			if status, _ := request(t, a, b, "/cut", hangingLink{}); status != http.StatusOK {
				t.Errorf("request in flight: got status %d", status)
			}
			w.onRoute(t, a, b, mesh.FabricRelay)
			requestArrives(t, a, b)
			requestArrives(t, b, a)

			w.cut(a, b, false)
			w.onRoute(t, a, b, mesh.FabricStream)
			poll.Until(t, "the relay is closed", func() bool { return w.nodes[2].dv.links.RelayStats().Open == 0 })
			requestArrives(t, a, b)
		})
	}
}

// hangingLink is a direct connection that never responds.
type hangingLink struct{}

func (hangingLink) RoundTrip(req *http.Request) (*http.Response, error) {
	<-req.Context().Done()
	return nil, req.Context().Err()
}

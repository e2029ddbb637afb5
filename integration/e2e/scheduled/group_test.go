//go:build long

package scheduled

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/ordered"
)

const (
	members = 3
	// groupTimeout bounds the lifetime of a group.
	groupTimeout = 2 * time.Minute
	// The pauses between messages are drawn from this range, so that they do not synchronize with
	// heartbeats.
	minPause, maxPause = 5 * time.Millisecond, 20 * time.Millisecond
)

func TestMain(m *testing.M) {
	vm.Guest()
	goleak.VerifyTestMain(m)
}

// A group holds all members of a totally ordered multicast group that communicates over UDP.
// Members are indexed from 0.
type group struct {
	t       *testing.T
	ctx     context.Context
	cancel  context.CancelFunc
	members [members]*ordered.Group
}

// open returns a group whose members have all joined and agree on the membership. The caller must
// close it. listen opens a member's UDP port.
func open(t *testing.T, lookahead bool, listen func(i int, cfg udp.Config, h fabric.Handler) (*udp.Port, error)) *group {
	t.Helper()
	g := &group{t: t}
	g.ctx, g.cancel = context.WithTimeout(t.Context(), groupTimeout)
	t.Cleanup(g.close)
	voters := []fabric.MemberID{1, 2, 3}
	var ports [members]*udp.Port
	var incarnations [members]uint64
	for i, id := range voters {
		cfg := ordered.Config{
			ID:               id,
			Dir:              t.TempDir(),
			DisableLookahead: !lookahead,
			Attach: func(h fabric.Handler, incarnation uint64) (_ fabric.Port, err error) {
				incarnations[i] = incarnation
				ports[i], err = listen(i, udp.Config{Self: id}, h)
				return ports[i], err
			},
		}
		if i == 0 {
			check(t, ordered.Found(cfg))
		}

		var err error
		g.members[i], err = ordered.Open(cfg)
		check(t, err)
	}
	for i, port := range ports {
		for j, peer := range ports {
			if i != j {
				s := udp.Session{Addr: peer.LocalAddr(), PeerIncarnation: incarnations[j]}
				s.SendKey, s.SendIndex = secret(i, j)
				s.RecvKey, s.RecvIndex = secret(j, i)
				check(t, port.Connect(voters[j], s))
			}
		}
	}

	for _, id := range voters[1:] {
		check(t, g.members[0].AddVoter(g.ctx, id, ""))
	}
	for _, m := range g.members {
		for complete := false; !complete; {
			e, err := m.Receive(g.ctx)
			check(t, err)
			complete = e.View != nil && len(e.View.Members) == members
		}
		check(t, m.WaitReady(g.ctx))
	}
	return g
}

func secret(from, to int) (key []byte, index uint64) {
	sum := sha256.Sum256(fmt.Append(nil, from, to))
	return sum[:], binary.LittleEndian.Uint64(sum[:])
}

func (g *group) close() {
	g.cancel()
	for _, m := range g.members {
		if m != nil {
			m.Close()
		}
	}
}

// send pauses, multicasts a small totally ordered message from one member, and returns each
// member's delivery latency.
func (g *group) send(from int) (took [members]time.Duration) {
	g.t.Helper()
	time.Sleep(minPause + rand.N(maxPause-minPause))
	var at [members]time.Time
	done := make(chan error, members)
	for i, m := range g.members {
		go func() {
			e, err := m.Receive(g.ctx)
			for err == nil && e.View != nil {
				e, err = m.Receive(g.ctx)
			}
			at[i] = time.Now()
			done <- err
		}()
	}
	begin := time.Now()
	_, err := g.members[from].Send(g.ctx, fabric.ClassAgreed, []byte("a small message"))
	check(g.t, err)
	for range members {
		check(g.t, <-done)
	}
	for i := range took {
		took[i] = at[i].Sub(begin)
	}
	return took
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

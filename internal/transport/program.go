package transport

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/netstatus"
)

// With Config.SendByProgram, the fallback is the program's own transport. It has no connections to manage and
// carries no proofs, so the transport behaves as it does without a fallback, except for sending.
//
// A dial shows that a peer is stock etcd, but a program with plain raft does not answer dials at all, and so
// looks like a member that is down. A peer therefore counts as plain, and so as stock, from the time at which
// one of its messages arrives through the program while it does not respond, until it responds. A peer that
// is wrongly taken for plain only lacks its features for that time.

// programFallback is the Fallback of a transport that has no other. If send is nil, it reaches no peer. It keeps
// no state for a peer, so it serves as its own FallbackLink.
type programFallback struct {
	send func([]*raftpb.Message)
}

func (f programFallback) Start(*FallbackHost) (FallbackInfo, error) {
	if f.send == nil {
		return FallbackInfo{Route: netstatus.NoRoute}, nil
	}
	return FallbackInfo{Route: "fallback"}, nil
}

// Prepare refuses snapshots. If TakesSnapshots is false for a member, the caller sends them to it without the
// transport.
func (f programFallback) Prepare(m *raftpb.Message) *raftpb.Message {
	if f.send == nil || m.GetType() == raftpb.MsgSnap {
		return nil
	}
	return m
}

func (f programFallback) Send(msgs []*raftpb.Message) {
	if f.send != nil {
		f.send(msgs)
	}
}

func (f programFallback) NewLink(FallbackPeer) FallbackLink { return f }

func (programFallback) Stop()                             {}
func (programFallback) AddRemote(types.ID, []string) bool { return false }
func (programFallback) Explain(*audit.Finding) string     { return "" }
func (programFallback) ActiveSince() time.Time            { return time.Time{} }
func (programFallback) Responds() bool                    { return false }
func (programFallback) Check(update func())               { update() }
func (programFallback) WarnInactive(error) bool           { return false }
func (programFallback) Dialed(DialEvent, error)           {}
func (programFallback) Notified(string) bool              { return false }
func (programFallback) SetURLs([]string)                  {}
func (programFallback) Pause(bool)                        {}
func (programFallback) Close()                            {}

// Step takes a message that the program's own transport has received, and trusts its From field. It returns
// the error of Raft.Process, or an error for a message that no correct member sends.
func (t *Transport) Step(ctx context.Context, m *raftpb.Message) error {
	from := fabric.MemberID(m.GetFrom())
	forwarded := wire.IsForwarded(m.GetType())
	if forwarded && from == t.self() {
		from = 0 // A request of this member has come back, from a sender that is unknown.
	}

	if err := wire.CheckAddress(m, from, t.self()); err != nil {
		return err
	}
	if err := wire.CheckMessage(m, from); err != nil {
		return err
	}

	// If the program's transport repeated an attempt, raft could drop one copy and append the other.
	if engine.IsAttempt(m) {
		return wire.Refused(from, wire.RefusedUnsafe, "MsgProp has term %d, which raft never sets", m.GetTerm())
	}

	// The features that wait for the last voter must be off before the engine sees the message.
	p := t.peers.get(types.ID(from))
	if p != nil && !forwarded && !p.plain.Load() && !p.responds() {
		p.plain.Store(true)
		t.driver.passFeatures(p)
		t.membership.refresh()
	}

	if !forwarded && (p == nil || p.plain.Load()) && t.plainTraffic.note(time.Now()) {
		t.warnOfPlainMember(from, p)
	}
	return t.stepper.stepVia(ctx, from, m, (*engine.Engine).ReceiveFallback)
}

const (
	// plainWarningAfter is how long plain members must have been sending before the first warning. A shorter time
	// is normal while a member starts.
	plainWarningAfter = 10 * time.Second
	// plainWarningInterval is the time between two warnings.
	plainWarningInterval = time.Minute
)

// plainTraffic tracks the messages from members that no fabric reaches. It is safe for concurrent use.
type plainTraffic struct {
	mu     sync.Mutex // guards the fields below
	last   time.Time  // when the latest message arrived
	warnAt time.Time
}

// note records a message, and reports whether a warning is due.
func (t *plainTraffic) note(now time.Time) (warn bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if now.Sub(t.last) >= plainWarningAfter {
		t.warnAt = now.Add(plainWarningAfter)
	}
	t.last = now

	if now.Before(t.warnAt) {
		return false
	}
	t.warnAt = now.Add(plainWarningInterval)
	return true
}

// warnOfPlainMember logs that a member is taken for a plain one. Nothing else would show that it lacks only the
// right URL, because the cluster keeps working. p is nil if the member has no URL.
func (t *Transport) warnOfPlainMember(id fabric.MemberID, p *peer) {
	var state network.PeerState
	if p != nil {
		state = p.links.State()
	}

	t.lg.Warn("a member is reached only over the fallback, so failover is as slow as with plain raft; "+
		"if it runs a Node, pass that Node's URL to AddPeer, and check the firewall", t.idField(),
		slog.String("remote-peer-id", id.String()), slog.Any("remote-peer-urls", state.URLs),
		slog.String("error", state.DialError))
}

// checkPlain restores the features of a plain peer that responds. A handshake does so at once, but Step may
// race with it, and a relay may resume without one.
func (mo *monitor) checkPlain(p *peer) {
	if p.plain.Load() && p.responds() {
		p.plain.Store(false)
		mo.driver.passFeatures(p)
	}
}

// TakesSnapshots reports whether SendDatabase can send a snapshot to a member over a fabric.
func (t *Transport) TakesSnapshots(id types.ID) bool {
	p := t.peers.get(id)
	return p != nil && p.onFabric() && p.isIntroduced()
}

package transport

import (
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
)

// dispatch passes each part of the engine's output to the component that owns it. The driver calls
// it with driver.mu held, so none of these calls may block.
func (t *Transport) dispatch(out engine.Output) {
	replace(t.files.viewState, out.Save)
	replace(t.files.peerPositions, out.PeerPositions)
	if out.Window != nil {
		t.files.window <- *out.Window
	}
	t.reads.answer(out.Read)
	t.answers.update(out.Unannounced) // This must come before raft learns of an early commit.
	if out.ProbeDisk {
		chans.Signal(t.prober.requested)
	}

	if out.Confirm {
		t.confirmer.changed.Wake()
	}
	if len(out.Lost) > 0 {
		t.proposer.addLost(out.Lost)
	}
	if out.ProposalsDue {
		t.cfg.Submitter.Wake()
	}
	if out.Audit != nil {
		t.audit.Queue(out.Audit)
	}

	if len(out.Raft) > 0 {
		t.stepper.released.add(out.Raft, time.Since(t.started))
	}
	for _, f := range out.Forwarded {
		t.stepper.enqueueOrDrop(f)
	}
	if len(out.Unreachable) > 0 {
		t.unreachable.add(out.Unreachable)
	}

	for i := range out.Elections {
		t.elections.handle(&out.Elections[i])
	}
	for _, f := range out.Findings {
		t.notifier.post(func(at time.Time) { t.reportFinding(at, f) })
	}
	for i := range out.Rollbacks {
		t.rollbacks.handle(&out.Rollbacks[i])
	}
	if out.DataCheckFindings {
		t.dataCheck.refresh()
	}
	if out.HealthChanged {
		t.health.refresh()
	}
	if out.Move != nil {
		t.placement.handle(out.Move)
	}

	if len(out.Ordered) > 0 {
		t.inOrder.add(out.Ordered)
	}
	for i := range out.Order {
		t.orderer.handle(&out.Order[i])
	}
	for _, e := range out.Bypasses {
		t.orderer.handleBypass(e)
	}
	for _, m := range out.Mismatches {
		t.orderer.handleMismatch(m)
	}
	for _, f := range out.Faults {
		t.orderer.handleFault(f)
	}

	for _, r := range out.Routes {
		if p := t.peers.get(types.ID(r.Peer)); p != nil {
			t.router.follow(p, r)
		}
	}
	for _, id := range out.Links {
		if p := t.peers.get(types.ID(id)); p != nil {
			p.links.ConnectivityChanged()
		}
	}
}

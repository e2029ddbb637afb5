package ordered

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxTakes bounds the rounds of output for one batch. A member that replays many entries must keep
// reading its inputs, or it would suspect its peers.
const maxTakes = 8

// run passes a batch of inputs to the endpoint and performs the resulting actions. waiting lists
// the peers whose Deliver call is blocked. run returns the number of FIFO and unordered frames in
// the batch.
func (g *Group) run(batch []input, waiting []fabric.MemberID) (unordered int) {
	e := g.endpoint
	now := g.now()
	g.service.setQueue(now, g.events.status())
	for _, id := range waiting {
		e.Pending(now, id)
	}

	g.postponement.beginBatch()
	for i := range batch {
		in := &batch[i]
		switch in.kind {
		case inputFrame:
			if in.frame.Class < fabric.ClassAgreed {
				unordered++
			}
			g.frame(now, in)
		case inputRow:
			_ = g.driver.Row(now, &in.row) // errors are reported in Actions.Faults
		case inputLink:
			e.Link(now, in.from, in.up)
		case inputSettled:
			g.resolved(now, &in.settled)
		case inputPosted:
			in.posted(now)
		case inputRequest:
			in.request.err = in.request.call(now)
			close(in.request.done)
		}
	}

	if !g.postponement.allows(len(batch), len(g.tickets)) {
		g.output(now)
		g.postponement.release()
	} else if g.postponement.isFirst() {
		g.loop.tickSoon()
	}
	return unordered
}

// output performs the work that the inputs since the last call have caused.
func (g *Group) output(now endpoint.Instant) {
	// Output can cause more work at once, as when a delivered receipt allows a commit.
	for takes := 1; ; takes++ {
		out := g.service.take(now)
		g.act(now, &out)

		// A call that succeeds now leaves more output.
		sent := g.blockedSends.retry(now)
		called := g.blockedCalls.retry(now)
		if at := g.service.deadline(); at > now.Mono && !sent && !called {
			g.loop.setTimer(at, now.Mono)
			break
		}
		if takes == maxTakes {
			g.loop.resume()
			break
		}
		now = g.now()
	}
}

// frame processes a received frame. FIFO and unordered frames become events immediately.
func (g *Group) frame(now endpoint.Instant, in *input) {
	f := &in.frame
	if f.Class >= fabric.ClassAgreed {
		_ = g.driver.Dispatch(now, in.from, f, g.service.packet) // errors are reported in Actions.Faults
		return
	}
	if g.service.membership.isStranger(in.from) {
		return
	}

	g.endpoint.Heard(now, in.from)
	g.events.add([]event{{From: viewchange.Instance{Member: in.from}, Class: f.Class, Seq: f.Stream, Body: f.Body}})
}

// act performs the work that the service has requested.
func (g *Group) act(now endpoint.Instant, out *serviceOutput) {
	a := &out.Actions
	if a.Save != nil {
		chans.Drain(g.saves) // replace an older state that has not been written yet
		g.saves <- a.Save
	}

	if out.logWrite != nil {
		g.logWrites <- out.logWrite // never blocks, because the service has one write in progress at a time
	}

	// Results come first, because they register tickets that the events may complete.
	for _, r := range out.results {
		g.finishLarge(r)
	}
	g.settleTickets(out)

	g.updateState(out) // State must not lag behind the events that Receive returns.
	if len(out.ready) > 0 {
		g.events.add(out.ready)
		g.service.setQueue(now, g.events.status())
	}
	g.events.pass(g.service.passed())

	g.driver.Transmit(now, a)
	g.driver.SendPackets(out.packets)
	g.spool.submit(out.disk)
	for _, p := range out.peers {
		g.peers.submit(p)
	}
	for _, archive := range out.archives {
		go g.writeArchive(archive, nil)
	}

	if err := g.service.failure; err != nil {
		g.fail(err)
	}
}

// updateState updates the State and logs changes.
func (g *Group) updateState(out *serviceOutput) {
	b := g.endpoint.ViewChange()
	v, member := b.View()
	changing := member && !b.CanSend()
	joining := g.service.isJoining()
	isolated := g.service.watchdog.isolated

	g.stateMu.Lock()
	s := &g.state
	viewChanged := g.view.Number != v.Number || s.Member != member
	readinessChanged := s.Changing != changing || s.Joining != joining || s.Isolated != isolated

	s.count(out.reached)
	s.observe(g.service)
	for _, f := range out.Faults {
		s.Faults++
		s.LastFault = fmt.Errorf("member %v: %w", f.Member, f.Err)
	}
	for _, err := range out.warnings {
		s.Warnings++
		s.LastWarning = err
	}

	s.Incarnation = b.Self().Incarnation
	s.GroupID = v.Origin
	if v.Origin != 0 {
		g.view = *v // A member without a group has only a placeholder.
	}
	s.Member = member
	s.Changing = changing
	s.Joining = joining
	s.Isolated = isolated
	s.Suspects = g.endpoint.Suspects()
	g.stateMu.Unlock()

	// Log without the lock, because the application's logger may call State.
	for _, f := range out.Faults {
		g.log.Warn("suspecting member after protocol violation", "member", f.Member, "error", f.Err)
	}
	for _, err := range out.warnings {
		g.log.Warn("problem in the group", "error", err)
	}
	if viewChanged || readinessChanged {
		g.log.Info("group membership changed", "number", v.Number, "members", v.Members,
			"member", member, "changing", changing, "joining", joining, "isolated", isolated)
		g.loop.notifyChanged()
	}
}

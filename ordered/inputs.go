package ordered

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file shows how each input passes through the parts of a service. It begins with the application's
// calls, and continues with packets, the disk, time and the endpoint's events.

// send sends a message of the application. See Endpoint.Send.
func (s *service) send(now endpoint.Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	s.now = now
	seq, err = s.sendBody(class, kindMessage, body)
	if err == nil {
		s.throttle.countSent(body)
		s.commits.countSent(body)
	}
	return seq, err
}

// ask sends a query, and calls done when it has ended.
func (s *service) ask(now endpoint.Instant, body []byte, done func(*openQuery)) error {
	s.now = now
	if err := s.queries.checkLimit(); err != nil {
		return err
	}

	// A member could deliver an agreed message after one that the cut later omits, and its reply would
	// then describe another state than the other replies.
	seq, err := s.sendBody(fabric.ClassSafe, kindQuery, body)
	if err != nil {
		return err
	}

	s.queries.add(seq, done)
	return nil
}

// sendBody sends a message or a query of the application.
func (s *service) sendBody(class fabric.Class, kind byte, body []byte) (seq uint64, err error) {
	if err := cmp.Or(s.checkSender(), s.throttle.checkSpace(), s.commits.checkPending()); err != nil {
		return 0, err
	}
	if s.view != s.endpoint.View() {
		return 0, viewchange.ErrWedged // The service has not processed the latest view yet.
	}

	s.sendControls() // An application that keeps the window full must not starve them.

	return s.endpoint.SendWhileFull(s.now, class, []byte{kind}, body)
}

// sendLarge starts to send a file as a large message. Unless it fails, it takes ownership of the file,
// and serviceOutput.results later reports the outcome under the returned ID.
func (s *service) sendLarge(now endpoint.Instant, class fabric.Class, file spoolFile) (id uint64, err error) {
	s.now = now
	if err := s.checkSender(); err != nil {
		return 0, err
	}
	return s.uploader.add(&upload{class: class, file: file}), nil
}

// produce sends a keyed message or a seal. See producer.produce.
func (s *service) produce(now endpoint.Instant, k *Key, body []byte, seal bool) error {
	s.now = now
	if s.departure.begun {
		return errLeaving
	}
	return s.producer.produce(k, body, seal)
}

// changeVoters starts a change, whose fields later report the outcome. No other may be in progress.
func (s *service) changeVoters(now endpoint.Instant, ch *change) {
	s.now = now
	s.changer.begin(ch)
}

// setQueue records the status of the application's event queue. The caller must call it before each
// batch of inputs and after it has added events.
func (s *service) setQueue(now endpoint.Instant, q queueStatus) {
	s.now = now
	s.throttle.setQueue(q)
}

// packet processes a received packet and retains its body. Packets of unknown flows are dropped.
// They are either late, or early enough to be retransmitted.
func (s *service) packet(now endpoint.Instant, from fabric.MemberID, body []byte) error {
	s.now = now
	if body[0] == endpoint.FlagBeacon {
		return s.receiveBeacon(from, body)
	}

	p, err := parsePacket(body)
	if err != nil {
		return err
	}

	switch {
	case p.to != s.endpoint.Config().Self:
		s.router.relay(&p)
	case p.kind == packetAck:
		s.receiveAck(&p)
	case p.kind == packetBlock:
		s.receiveBlock(&p)
	case p.kind == packetInquiry:
		s.commits.answerInquiry(&p)
	case p.kind == packetReport && p.synced.isZero():
		s.throttle.receiveNotice(&p)
	default:
		s.commits.receiveDirect(&p)
	}
	return nil
}

func (s *service) receiveBeacon(from fabric.MemberID, body []byte) error {
	b, err := parseBeacon(body)
	if err == nil && s.failure == nil {
		s.membership.receive(from, b)
	}
	return err
}

func (s *service) receiveAck(p *packet) {
	if p.sender != s.self {
		return // The flow belongs to an earlier instance of this member.
	}

	if p.flow.isKeyed() {
		s.channels.receiveAck(p)
	} else {
		s.uploader.receiveAck(p)
	}
}

func (s *service) receiveBlock(p *packet) {
	i := slices.Index(p.receivers, s.self)
	if i < 0 {
		return
	}

	s.router.forward(*p, 1+i) // A duplicate is forwarded too, because it may have been resent for a child.

	if p.flow.isKeyed() {
		s.channels.receiveBlock(p)
	} else {
		s.downloader.receiveBlock(p)
	}
}

// diskDone processes a completed operation from serviceOutput.disk.
func (s *service) diskDone(now endpoint.Instant, op *diskOp) {
	s.now = now
	if op.done != nil {
		op.done(op)
	}
}

// take advances time to now, and returns the work that has accumulated since the last call.
func (s *service) take(now endpoint.Instant) serviceOutput {
	s.now = now
	clear(s.ready)
	s.out.ready = s.ready[:0]
	s.out.acknowledged = s.acknowledged[:0]
	s.out.Actions = s.endpoint.Take(now)

	clear(s.events)
	events := appendEvents(s.events[:0], s.out.Actions.Events)
	s.events = events
	s.endpoint.Recycle(&s.out.Actions)

	// Filter out the control messages in place.
	s.out.reached = events[:0]
	for i := range events {
		if s.failure != nil {
			break // Later events would follow a gap.
		}
		if visible := s.apply(&events[i]); visible {
			s.out.reached = append(s.out.reached, events[i])
		}
	}

	if s.failure == nil {
		s.moveData()
	}
	if s.failure == nil {
		s.finishRound()
	}

	if s.out.Save != nil {
		s.out.Save = encodeVotes(s.out.Save, s.membership.storedAddresses())
	}

	out := s.out
	s.out = serviceOutput{}
	s.ready = out.ready
	s.acknowledged = out.acknowledged
	return out
}

// moveData advances the flows and the backlog.
func (s *service) moveData() {
	queue := &s.throttle.queue
	s.uploader.run()
	s.downloader.run()

	s.consumer.run(queue.keyed)
	s.channels.transmit()
	s.queries.run()

	if request := s.backlog.run(queue.all, s.downloader.isDownloading()); request != nil {
		s.donor.prepareArchive(request)
	}
}

// finishRound stores what has been delivered, and tells the other members what has changed.
func (s *service) finishRound() {
	s.retention.trimHistory()
	if s.cfg.mode == modeDurable {
		s.commits.run()
		s.replica.runLog(s.commits.upTo, s.throttle.queue.all)
		s.commits.checkDisk()
	}

	s.membership.run()
	s.changer.run()
	s.endpoint.KeepSuspectsOut(s.commits.needsView() || s.changer.needsView())
	s.sendControls()
	s.throttle.applyBackpressure()
	s.throttle.sendNotices()
	s.departure.run()
	s.watchdog.checkView()
	s.watchdog.checkProgress(s.reached(), s.awaited)

	// A member that is not current gets its notices from the state transfer.
	s.watchdog.checkMajority()
	if s.roster.checkCurrent() == nil {
		s.replica.notifyIsolation(s.watchdog.isolated)
	}
}

// sendControls sends the control messages that are due. They are derived from the current state
// instead of being queued, because a view change can make them obsolete.
func (s *service) sendControls() {
	s.uploader.sendControls()
	s.downloader.sendReceipts()
	s.watchdog.sendMode()
	s.state.sendAnnouncement()
	s.commits.sendReport()
	s.retention.sendProgress()
}

// apply processes an event of the endpoint. If the event concerns the application, apply converts
// it to the form that the application sees and returns true.
func (s *service) apply(e *event) bool {
	switch {
	case e.View != nil:
		s.install(e.View)
		return true
	case len(e.Body) > 0 && e.Body[0] == kindMessage:
		e.Body = e.Body[1:]
		s.deliver(e)
		return true
	case len(e.Body) > 0 && e.Body[0] == kindQuery:
		s.queries.apply(e, e.Body[1:])
		return false
	}

	c, err := parseControl(e.Body)
	if err != nil {
		s.blame(e, err)
		return false
	}

	s.watchdog.checkMode(e.From.Member, c)
	switch c.kind {
	case kindOffer:
		s.downloader.applyOffer(e, c)
	case kindReceipt:
		s.uploader.applyReceipt(e.From, c)
	case kindCommitLarge:
		if s.transfers.applyCommitLarge(e, c) {
			s.deliver(e)
			return true
		}
	case kindCommitState:
		s.state.applyCommitState(e, c)
	case kindAbort:
		s.transfers.discard(e.From, c.id)
		if isArchive := !c.at.isZero(); isArchive {
			s.state.replaceDonor(e.From.Member, c)
		}
	case kindJoining:
		s.state.applyJoining(e, c.announcement)
	case kindProgress:
		s.retention.applyProgress(e.From.Member, c.at)
	case kindLeaving:
		s.departure.applyLeaving(e, c.at)
	case kindConfirm:
		s.changer.applyConfirm(e)
	case kindProbe:
		s.throttle.applyProbe(c)
	case kindReport:
		s.commits.applyReport(e.From.Member, c.at)
	}
	return false
}

// deliver passes an ordered message to the application, or to the backlog if the application cannot
// take it yet.
func (s *service) deliver(e *event) {
	s.last = s.last.next(e)
	s.retention.countDelivered(e)
	if e.From == s.self {
		s.commits.acknowledge(e)
	}
	s.backlog.add(e)
}

// install processes a view change.
func (s *service) install(in *viewchange.Installed) {
	previous := s.view

	// End the flows while s.view and s.self still describe the view in which they ran.
	var stayed []viewchange.Instance // members with which flows continue
	if in.Stayed {
		stayed = in.View.Members
	}
	s.uploader.retain(stayed)
	s.downloader.retain(stayed)
	s.producer.retain(stayed)
	s.consumer.drain(s.channels.retain(stayed))
	s.queries.retain(stayed)

	s.setView(in)
	if in.Member {
		s.channels.open()
	}
	s.commits.install(in.Stayed)
	s.watchdog.install()
	s.changer.install(previous)
	s.state.install(in, previous)
}

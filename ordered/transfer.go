package ordered

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A transfer copies a file, which is a large message or an archive, to other members:
//
//  1. The sender orders an offer, and sends the file's contents in a flow.
//  2. Each receiver stores the file, verifies its digest, and orders a receipt.
//  3. When no member of the view still needs the file, the sender orders a commit.
//
// Steps 1 and 2 are repeated for members that join during the transfer of a large message. A
// transfer ends without effect if its sender orders an abort or leaves the view.

const (
	// readBlocks is the number of blocks that a sender reads from its file at once.
	readBlocks = 32
	// writeBlocks is the number of blocks that a receiver collects before it writes them.
	writeBlocks = 16
	// maxDownloads bounds the concurrent transfers to a member. Each peer sends one large message at
	// a time, and may start the next before the previous one is delivered.
	maxDownloads = 4 * barrier.MaxMembers
)

// An upload is the sender's side of a transfer. It exists until its commit or abort is delivered.
type upload struct {
	id    uint64
	class fabric.Class // class of a large message
	file  spoolFile    // zero while an archive is being written

	// These fields are zero for a large message.
	at        position          // position of an archive
	joiners   []fabric.MemberID // its receivers
	indexSize int64

	stored  []barrier.Instance // members that have the file
	flow    *flowSender        // nil between offers
	offset  int64              // bytes of the file that have been written to flow
	reading bool

	progressAt time.Duration
	err        error // reason for aborting
	ending     bool  // whether a commit or abort has been sent
}

func (t *upload) isArchive() bool { return !t.at.isZero() }

// flowDone reports whether the upload has a flow whose receivers have all stored the file.
func (t *upload) flowDone() bool {
	if t.flow == nil {
		return false
	}
	for _, m := range t.flow.receivers {
		if !slices.Contains(t.stored, m) {
			return false
		}
	}
	return true
}

// A download is a receiver's side of a transfer.
type download struct {
	from barrier.Instance
	id   uint64
	view uint64 // number of the view in which the file was offered
	file spoolFile

	// These fields are zero for a large message.
	at        position
	indexSize int64
	index     *archiveIndex // nil until it has been read

	flow     flowReceiver
	written  int64
	writing  bool
	verified bool
	err      error
	reported bool // whether the receipt has been sent
}

func (t *download) isArchive() bool { return !t.at.isZero() }

// finished reports whether the file is ready for use or the download has failed.
func (t *download) finished() bool {
	ready := t.verified && (t.index != nil || !t.isArchive())
	return ready || t.err != nil
}

// A largeResult is the outcome of sendLarge. If err is nil, from and seq identify the commit.
type largeResult struct {
	id   uint64
	from barrier.Instance
	seq  uint64
	err  error
}

func (s *service) upload(id uint64) *upload {
	for _, t := range s.uploads {
		if t.id == id {
			return t
		}
	}
	return nil
}

func (s *service) download(from barrier.Instance, id uint64) *download {
	for _, t := range s.downloads {
		if t.from == from && t.id == id {
			return t
		}
	}
	return nil
}

// sendLarge starts to send a file as a large message. Unless it fails, it takes ownership of the file,
// and serviceOutput.results later reports the outcome under the returned ID.
func (s *service) sendLarge(now endpoint.Instant, class fabric.Class, file spoolFile) (id uint64, err error) {
	s.now = now
	if err := s.checkSender(); err != nil {
		return 0, err
	}
	return s.addUpload(&upload{class: class, file: file}), nil
}

func (s *service) addUpload(t *upload) uint64 {
	s.lastID++
	t.id = s.lastID
	t.stored = []barrier.Instance{s.self}
	t.progressAt = s.now.Mono
	s.uploads = append(s.uploads, t)
	return t.id
}

// abort abandons an upload, unless its outcome is already determined.
func (s *service) abort(id uint64, err error) {
	t := s.upload(id)
	if t == nil || t.err != nil || t.ending {
		return
	}

	// The upload itself remains, so that advanceUpload can tell the receivers.
	t.err = err
	t.flow = nil
	s.files.release(t.file.name)
	t.file = spoolFile{}

	if !t.isArchive() {
		s.out.results = append(s.out.results, largeResult{id: id, err: err})
	}
}

// lacking returns the members of the view that need the file of an upload and do not have it.
func (s *service) lacking(t *upload) []barrier.Instance {
	return slices.DeleteFunc(slices.Clone(s.view.Members), func(m barrier.Instance) bool {
		if slices.Contains(t.stored, m) {
			return true
		}
		// Every member needs a large message, but an archive is only for the joiners that await it.
		awaiting := joiner{member: m.Member, donor: s.self.Member, at: t.at}
		isReceiver := slices.Contains(t.joiners, m.Member) && slices.Contains(s.state.joiners, awaiting)
		return t.isArchive() && !isReceiver
	})
}

// laggards returns the receivers that a stalled upload is waiting for.
func (s *service) laggards(t *upload) []barrier.Instance {
	least := t.flow.slowest()
	outOfCredit := t.flow.base >= least.limit

	return slices.DeleteFunc(s.lacking(t), func(m barrier.Instance) bool {
		i := slices.Index(t.flow.receivers, m)
		if i < 0 {
			return true // The member joined after the offer.
		}
		ack := t.flow.acks[i]
		return ack.received > least.received || (outOfCredit && ack.limit > least.limit)
	})
}

func memberIDs(instances []barrier.Instance) (ids []fabric.MemberID) {
	for _, m := range instances {
		ids = append(ids, m.Member)
	}
	return ids
}

// advanceUpload sends the next control message of an upload, if one is due.
func (s *service) advanceUpload(t *upload) {
	if t.err != nil && !t.ending {
		// The abort of an archive starts the next donor, so its delay limits the rate of attempts.
		if !t.isArchive() || s.now.Mono >= t.progressAt+donorRetry {
			abort := control{kind: kindAbort, id: t.id, at: t.at, receivers: t.joiners, reason: t.err.Error()}
			t.ending = s.order(abort)
		}
	}
	if t.ending || t.flow != nil || t.file.name == "" {
		return
	}

	t.progressAt = s.now.Mono // Waiting for a view change is not a stall of the transfer.
	if lacking := s.lacking(t); len(lacking) > 0 {
		s.sendOffer(t, lacking)
	} else {
		// A message is delivered in the view in which it was sent, so no member without the file can
		// join ahead of the commit.
		s.sendCommit(t)
	}
}

// sendOffer tries to order an offer, and starts the flow if it succeeds.
func (s *service) sendOffer(t *upload, receivers []barrier.Instance) {
	sent := s.order(control{
		kind:      kindOffer,
		id:        t.id,
		at:        t.at,
		size:      t.file.size,
		indexSize: t.indexSize,
		digest:    t.file.digest,
		receivers: memberIDs(receivers),
	})
	if !sent {
		return
	}

	// The flow starts without credit, because receivers drop blocks that overtake the offer.
	t.flow = newFlowSender(flowID{transfer: t.id, view: s.view.Number}, s.cfg.blockSize, receivers, 0)
	t.offset = 0
}

// sendCommit tries to order the commit of an upload.
func (s *service) sendCommit(t *upload) {
	if t.isArchive() {
		// The receivers become current, and must then know who is still joining.
		t.ending = s.order(control{
			kind:     kindCommitState,
			id:       t.id,
			at:       s.state.position,
			joiners:  slices.DeleteFunc(slices.Clone(s.state.joiners), s.awaits(t)),
			recovery: s.state.recovery,
		})
		return
	}

	// Unlike other control messages, this one becomes an event.
	if s.checkSpace() != nil {
		return
	}
	seq, sent := s.orderAs(t.class, control{kind: kindCommitLarge, id: t.id})
	if sent {
		s.countSent(nil)
		t.ending = true
		s.out.results = append(s.out.results, largeResult{id: t.id, from: s.self, seq: seq})
	}
}

// runTransfers moves data between the spool and the flows.
func (s *service) runTransfers() {
	for _, t := range s.uploads {
		if t.flowDone() {
			t.flow = nil // advanceUpload now commits, or offers the file to members that have joined.
		}

		stalled := s.now.Mono-t.progressAt > s.cfg.timeout
		switch {
		case stalled && t.flow != nil:
			s.abort(t.id, fmt.Errorf("%w: no progress for %v; "+
				"check that members %v call Receive, and check their and the sender's disks and links",
				ErrTransfer, s.cfg.timeout, memberIDs(s.laggards(t))))
		case stalled && t.file.name == "":
			s.abort(t.id, fmt.Errorf("the snapshot made no progress for %v; "+
				"check that the application calls Receive, or raise TransferTimeout", s.cfg.timeout))
		case t.flow != nil:
			t.flow.transmit(s.now.Mono, s.sendBlock)
			s.readAhead(t)
		}
	}

	for _, t := range s.downloads {
		s.store(t)
		s.sendAck(t.from, flowID{transfer: t.id, view: t.view}, &t.flow)
	}
}

// readAhead reads the next part of a file before its flow runs out of data.
func (s *service) readAhead(t *upload) {
	chunk := readBlocks * s.cfg.blockSize
	flow := t.flow
	if t.reading || t.offset == t.file.size || len(flow.unsent) >= chunk {
		return
	}

	t.reading = true
	length := int(min(int64(chunk), t.file.size-t.offset))
	done := func(op *diskOp) {
		t.reading = false
		switch {
		case t.flow != flow: // The receivers have left, or the upload was aborted.
		case op.err != nil:
			s.abort(t.id, fmt.Errorf("%w: the sender cannot read its own copy: %w; check its disk",
				ErrTransfer, op.err))
		default:
			flow.write(op.data)
			t.offset += int64(length)
		}
	}

	s.out.disk = append(s.out.disk, &diskOp{
		kind:   diskRead,
		name:   t.file.name,
		offset: t.offset,
		length: length,
		done:   done,
	})
}

var errDigest = errors.New("the received data does not match its SHA-256 digest")

// store writes the blocks that have arrived to the file of a download.
func (s *service) store(t *download) {
	// While a write is pending, blocks stay in the flow's window, so a slow disk slows the sender.
	if t.writing || t.verified || t.err != nil {
		return
	}
	last := t.written+int64(t.flow.buffered) >= t.file.size
	if !last && t.flow.received-t.flow.consumed < writeBlocks {
		return
	}

	var blocks [][]byte
	for b := t.flow.read(); b != nil; b = t.flow.read() {
		blocks = append(blocks, b)
		t.written += int64(len(b))
	}

	t.writing = true
	s.out.disk = append(s.out.disk, &diskOp{
		kind:   diskAppend,
		name:   t.file.name,
		blocks: blocks,
		last:   last,
		sync:   last && s.log != nil, // The log may refer to the file.
		done:   func(op *diskOp) { s.storeDone(t, op) },
	})
}

// storeDone processes the outcome of a write that store has requested.
func (s *service) storeDone(t *download, op *diskOp) {
	t.writing = false
	t.err = op.err

	switch {
	case op.err != nil && t.isArchive():
		// Another donor would not help, and every retry would also restart the other joiners.
		s.fail(fmt.Errorf("store the group's state: %w", op.err))
	case op.err == nil && op.last:
		t.verified = op.digest == t.file.digest
		if !t.verified {
			t.err = errDigest
		} else if t.isArchive() && slices.Contains(s.downloads, t) {
			s.readIndex(t)
		}
	}
}

// readIndex reads the index at the end of an archive that has been verified.
func (s *service) readIndex(t *download) {
	done := func(op *diskOp) {
		if op.err != nil {
			s.fail(fmt.Errorf("read the group's state: %w", op.err))
			return
		}
		t.index, t.err = parseArchiveIndex(t.file.name, op.data)
	}

	s.out.disk = append(s.out.disk, &diskOp{
		kind:   diskRead,
		name:   t.file.name,
		offset: t.file.size - t.indexSize,
		length: int(t.indexSize),
		done:   done,
	})
}

func (s *service) sendReceipt(t *download) {
	if t.reported || !t.finished() {
		return
	}
	if !t.isArchive() && s.queue.large.full && !s.backlog.active() {
		return // The sender has to wait until the application has received earlier large messages.
	}

	c := control{kind: kindReceipt, sender: t.from.Member, id: t.id}
	if t.err != nil {
		c.reason = t.err.Error()
	}
	t.reported = s.order(c)
}

func (s *service) applyOffer(e *Event, c *control) {
	if !slices.Contains(c.receivers, s.self.Member) {
		return
	}
	if len(s.downloads) >= maxDownloads || s.download(e.From, c.id) != nil {
		s.blame(e, fmt.Errorf("%w: transfer %d is a duplicate, or exceeds the limit of %d transfers",
			endpoint.ErrMalformed, c.id, maxDownloads))
		return
	}

	name := fmt.Sprintf("download-%v-%x-%d-%d", e.From.Member, e.From.Incarnation, c.id, s.view.Number)
	t := &download{
		from:      e.From,
		id:        c.id,
		view:      s.view.Number,
		file:      spoolFile{name: name, size: c.size, digest: c.digest},
		at:        c.at,
		indexSize: c.indexSize,
	}
	t.flow.ackDue = true // The first acknowledgement allows the sender to start.

	// This archive, or a later one, replaces all events before its mark.
	if t.isArchive() && (c.mode != s.cfg.mode || !s.backlog.discardBefore(c.at)) {
		t.err = fmt.Errorf("it has %v, and does not expect this state", s.cfg.mode)
	}
	s.downloads = append(s.downloads, t)

	if t.isArchive() {
		s.downloadedAt = s.now.Mono // The senders must not starve the first block either.
	}
}

func (s *service) applyReceipt(from barrier.Instance, c *control) {
	// Every member delivers the receipt, and the IDs of different senders overlap.
	if c.sender != s.self.Member {
		return
	}
	t := s.upload(c.id)
	if t == nil || slices.Contains(t.stored, from) {
		return
	}

	if c.reason != "" {
		s.abort(t.id, fmt.Errorf("%w: member %v: %s", ErrTransfer, from.Member, c.reason))
		return
	}
	t.stored = append(t.stored, from)
	t.progressAt = s.now.Mono
}

// endTransfer forgets the local side of a transfer, and returns its file, which the caller then
// owns. The file is zero if the local member has no complete copy.
func (s *service) endTransfer(from barrier.Instance, id uint64) spoolFile {
	if t := s.upload(id); t != nil && from == s.self {
		s.uploads = slices.DeleteFunc(s.uploads, func(u *upload) bool { return u == t })
		return t.file
	}

	if t := s.download(from, id); t != nil {
		s.downloads = slices.DeleteFunc(s.downloads, func(d *download) bool { return d == t })
		if t.verified {
			return t.file
		}
		s.files.release(t.file.name)
	}
	return spoolFile{}
}

// discardTransfer ends a transfer and removes its file.
func (s *service) discardTransfer(from barrier.Instance, id uint64) {
	file := s.endTransfer(from, id)
	s.files.release(file.name)
}

// applyCommitLarge turns e into the delivery of a large message, and reports whether it could.
func (s *service) applyCommitLarge(e *Event, c *control) bool {
	file := s.endTransfer(e.From, c.id)
	if file.name == "" {
		// Other members may deliver the message, so this one cannot skip it and continue.
		s.fail(fmt.Errorf("%w: member %v committed a large message that has not arrived", endpoint.ErrMalformed, e.From.Member))
		return false
	}

	e.Body = nil
	e.Large = &Large{file: file}
	s.deliver(e)
	return true
}

func (s *service) applyAbort(e *Event, c *control) {
	s.discardTransfer(e.From, c.id)
	if !c.at.isZero() {
		s.warn("member %v could not send the state, so the next member will try: %s", e.From.Member, c.reason)
		s.replaceDonor(e.From.Member, c)
	}
}

// retainTransfers ends the transfers whose sender is not among members, and stops sending to
// receivers that are not.
func (s *service) retainTransfers(members []barrier.Instance) {
	for _, t := range slices.Clone(s.uploads) {
		if !slices.Contains(members, s.self) {
			err := fmt.Errorf("%w: the sender was excluded before all members had the message", barrier.ErrNotMember)
			s.abort(t.id, err)
			s.discardTransfer(s.self, t.id)
		} else if t.flow != nil {
			t.flow.retain(s.now.Mono, members)
		}
	}

	for _, t := range slices.Clone(s.downloads) {
		if !slices.Contains(members, t.from) {
			s.discardTransfer(t.from, t.id)
		}
	}
}

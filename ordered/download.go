package ordered

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// writeBlocks is the number of blocks that a receiver collects before it writes them.
	writeBlocks = 16
	// maxDownloads bounds the concurrent transfers to a member. Each peer sends one large message at
	// a time, and may start the next before the previous one is delivered.
	maxDownloads = 4 * viewchange.MaxMembers
)

// A download is a receiver's side of a transfer.
type download struct {
	from viewchange.Instance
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

// A downloader receives files from other members. See transfers for the protocol.
type downloader struct {
	*local
	router   *router
	backlog  *backlog
	throttle *throttle

	downloads    []*download
	downloadedAt time.Duration // when the latest part of an archive, or its offer, arrived
}

func (d *downloader) find(from viewchange.Instance, id uint64) *download {
	for _, t := range d.downloads {
		if t.from == from && t.id == id {
			return t
		}
	}
	return nil
}

func (d *downloader) applyOffer(e *event, c *control) {
	if !slices.Contains(c.receivers, d.self.Member) {
		return
	}
	if len(d.downloads) >= maxDownloads || d.find(e.From, c.id) != nil {
		d.blame(e, fmt.Errorf("%w: transfer %d is a duplicate, or exceeds the limit of %d transfers",
			endpoint.ErrMalformed, c.id, maxDownloads))
		return
	}

	name := fmt.Sprintf("download-%v-%x-%d-%d", e.From.Member, e.From.Incarnation, c.id, d.view.Number)
	t := &download{
		from:      e.From,
		id:        c.id,
		view:      d.view.Number,
		file:      spoolFile{name: name, size: c.size, digest: c.digest},
		at:        c.at,
		indexSize: c.indexSize,
	}
	t.flow.ackDue = true // The first acknowledgement allows the sender to start.

	// This archive, or a later one, replaces all events before its mark.
	if t.isArchive() && (c.mode != d.cfg.mode || !d.backlog.discardBefore(c.at)) {
		t.err = fmt.Errorf("it has %v, and does not expect this state", d.cfg.mode)
	}
	d.downloads = append(d.downloads, t)

	if t.isArchive() {
		d.downloadedAt = d.now.Mono // The senders must not starve the first block either.
	}
}

// end forgets a download, and returns its file, which the caller then owns. The file is zero unless it is complete.
func (d *downloader) end(t *download) spoolFile {
	d.downloads = slices.DeleteFunc(d.downloads, func(other *download) bool { return other == t })
	if t.verified {
		return t.file
	}
	d.files.release(t.file.name)
	return spoolFile{}
}

// retain ends the downloads whose sender is not among members.
func (d *downloader) retain(members []viewchange.Instance) {
	for _, t := range slices.Clone(d.downloads) {
		if !slices.Contains(members, t.from) {
			d.files.release(d.end(t).name)
		}
	}
}

func (d *downloader) receiveBlock(p *packet) {
	t := d.find(p.sender, p.flow.transfer)
	if t == nil || t.view != p.flow.view {
		return
	}

	before := t.flow.buffered
	t.flow.add(p.block, p.data, len(p.receivers))
	if added := t.flow.buffered - before; added > 0 && t.isArchive() {
		d.downloadedAt = d.now.Mono
		d.throttle.noteDownloaded(int64(added))
	}
}

// downloadPauses is the fraction of StallAfter for which a pause in a download may hold the group up.
const downloadPauses = 4

// isDownloading reports whether an archive is arriving. A download that has paused, for example for a
// sync, earns no allowance, and the member would be excluded if it kept holding frames back.
func (d *downloader) isDownloading() bool {
	isUnfinished := func(t *download) bool { return t.isArchive() && !t.finished() }
	isRecent := d.now.Mono-d.downloadedAt < d.endpoint.Config().StallAfter/downloadPauses
	return isRecent && slices.ContainsFunc(d.downloads, isUnfinished)
}

// run moves data from the flows to the spool.
func (d *downloader) run() {
	for _, t := range d.downloads {
		d.store(t)
		d.router.sendAck(t.from, flowID{transfer: t.id, view: t.view}, &t.flow)
	}
}

var errDigest = errors.New("the received data does not match its digest")

// store writes the blocks that have arrived to the file of a download.
func (d *downloader) store(t *download) {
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
	d.out.disk = append(d.out.disk, &diskOp{
		kind:   diskAppend,
		name:   t.file.name,
		blocks: blocks,
		last:   last,
		sync:   last && d.cfg.mode == modeDurable, // The log may refer to the file.
		done:   func(op *diskOp) { d.storeDone(t, op) },
	})
}

// storeDone processes the outcome of a write that store has requested.
func (d *downloader) storeDone(t *download, op *diskOp) {
	t.writing = false
	t.err = op.err

	switch {
	case op.err != nil && t.isArchive():
		// Another donor would not help, and every retry would also restart the other joiners.
		d.fail(fmt.Errorf("store the group's state: %w", op.err))
	case op.err == nil && op.last:
		t.verified = op.digest == t.file.digest
		if !t.verified {
			t.err = errDigest
		} else if t.isArchive() && slices.Contains(d.downloads, t) {
			d.readIndex(t)
		}
	}
}

// readIndex reads the index at the end of an archive that has been verified.
func (d *downloader) readIndex(t *download) {
	done := func(op *diskOp) {
		if op.err != nil {
			d.fail(fmt.Errorf("read the group's state: %w", op.err))
			return
		}
		t.index, t.err = parseArchiveIndex(t.file.name, op.data)
	}

	d.out.disk = append(d.out.disk, &diskOp{
		kind:   diskRead,
		name:   t.file.name,
		offset: t.file.size - t.indexSize,
		length: int(t.indexSize),
		done:   done,
	})
}

// sendReceipts sends the receipts that are due.
func (d *downloader) sendReceipts() {
	for _, t := range d.downloads {
		d.sendReceipt(t)
	}
}

func (d *downloader) sendReceipt(t *download) {
	if t.reported || !t.finished() {
		return
	}
	if !t.isArchive() && d.throttle.queue.large.full && !d.backlog.active() {
		return // The sender has to wait until the application has received earlier large messages.
	}

	c := control{kind: kindReceipt, sender: t.from.Member, id: t.id}
	if t.err != nil {
		c.reason = t.err.Error()
	}
	t.reported = d.order(c)
}

package ordered

import (
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// transfers ends a transfer on whichever side the local member is. A transfer copies a file, which is a large
// message or an archive, to other members:
//
//  1. The sender orders an offer, and sends the file's contents in a flow.
//  2. Each receiver stores the file, verifies its digest, and orders a receipt.
//  3. When no member of the view still needs the file, the sender orders a commit.
//
// Steps 1 and 2 are repeated for members that join during the transfer of a large message. A
// transfer ends without effect if its sender orders an abort or leaves the view.
type transfers struct {
	*local
	uploader   *uploader
	downloader *downloader
}

// end forgets the local side of a transfer, and returns its file, which the caller then
// owns. The file is zero if the local member has no complete copy.
func (ts *transfers) end(from viewchange.Instance, id uint64) spoolFile {
	if t := ts.uploader.find(id); t != nil && from == ts.self {
		return ts.uploader.end(t)
	}
	if t := ts.downloader.find(from, id); t != nil {
		return ts.downloader.end(t)
	}
	return spoolFile{}
}

// discard ends a transfer and removes its file.
func (ts *transfers) discard(from viewchange.Instance, id uint64) {
	file := ts.end(from, id)
	ts.files.release(file.name)
}

// applyCommitLarge turns e into the delivery of a large message, and reports whether it could.
func (ts *transfers) applyCommitLarge(e *event, c *control) bool {
	file := ts.end(e.From, c.id)
	if file.name == "" {
		// Other members may deliver the message, so this one cannot skip it and continue.
		ts.fail(fmt.Errorf("%w: member %v committed a large message that has not arrived",
			endpoint.ErrMalformed, e.From.Member))
		return false
	}

	e.Body = nil
	e.Large = &Large{file: file}
	return true
}

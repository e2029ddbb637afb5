package ordered

import (
	"context"
	"fmt"
	"io"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// SendLarge sends the contents of r, of any size, as one message in total order. The class must be
// fabric.ClassAgreed or fabric.ClassSafe. Members receive the message as an event of
// KindLarge.
//
// SendLarge waits for a view like Send, copies r to a file in Config.Dir, and blocks until every
// member of the view has a copy. The receivers forward blocks to each other, so this takes little
// longer than sending one copy. Only then does the message get its position in the order, so other
// messages never wait for it. The returned ticket has the same meaning as that of Send. Concurrent
// calls take turns, and also wait for a member that has yet to receive eight earlier large messages.
// Neither ctx nor Close interrupts a blocked read of r.
//
// If SendLarge fails, no member delivers the message. The error wraps ErrTransfer, ErrClass,
// ErrClosed, the context's error, the error from r or from the disk, or ErrNotReady if the
// member was excluded during the transfer.
func (g *Group) SendLarge(ctx context.Context, class fabric.Class, r io.Reader) (*Ticket, error) {
	if err := endpoint.CheckClass(class); err != nil {
		return nil, err
	}

	// Do not consume r if the member cannot send.
	checkSender := func(endpoint.Instant) error { return g.service.checkSender() }
	if err := g.await(ctx, &g.blockedCalls, checkSender); err != nil {
		return nil, err
	}

	file, err := g.spool.create(g.cfg.Durable, ctx.Err, func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("ordered: copy large message to disk: %w", err)
	}

	// Receivers count on one large message per sender at a time. See maxDownloads.
	select {
	case g.largeTurn <- struct{}{}:
		defer func() { <-g.largeTurn }()
	case <-ctx.Done():
		g.spool.remove(file.name)
		return nil, ctx.Err()
	}

	send := largeSend{ticket: newTicket(1), done: make(chan error, 1)}
	var id uint64
	err = g.await(ctx, &g.blockedCalls, func(now endpoint.Instant) (err error) {
		id, err = g.service.sendLarge(now, class, file)
		if err == nil {
			g.largeSends[id] = send
		}
		return err
	})
	if err != nil {
		g.spool.remove(file.name)
		return nil, err
	}

	// Cancellation only requests an abort. The commit may already be on its way, and an error must
	// mean that no member delivers the message, so wait for the outcome in any case.
	stop := context.AfterFunc(ctx, func() {
		g.loop.post(func(endpoint.Instant) { g.service.uploader.abort(id, ctx.Err()) })
	})
	defer stop()

	if err := <-send.done; err != nil {
		return nil, err
	}
	return send.ticket, nil
}

// finishLarge lets a call of SendLarge return.
func (g *Group) finishLarge(r largeResult) {
	send := g.largeSends[r.id]
	delete(g.largeSends, r.id)
	if r.err == nil {
		g.track(send.ticket, r.from, r.seq)
	}
	send.done <- r.err
}

package ordered

import (
	"context"
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// Produce sends a copy of body, which has at most MaxMessage bytes, to the consumers of a key. They
// receive it as an event of KindKeyed. While both stay in the view, a consumer receives a
// producer's messages exactly once and in the order in which they were sent. The messages are not
// ordered relative to those of other producers, to ordered messages or to views. They can even
// precede a joiner's first view, so their effects must be kept out of Snapshot and Restore.
//
// Produce returns when the message is queued; use Leave to stop without losing it. It blocks until the
// member has reached Key.View, and while a consumer is more than Config.WindowBytes behind, so it
// should not be called from the goroutine that calls Receive. A consumer that blocks a producer and
// has stopped receiving is excluded after a few times StallAfter, unless it is running Snapshot or
// Restore.
//
// Produce fails with ErrKey, ErrStaleKey, ErrSealed, ErrTooLarge, ErrClosed or the context's error.
// No consumer then receives the message.
func (g *Group) Produce(ctx context.Context, key Key, body []byte) error {
	if len(body) > MaxMessage {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d; split the message", ErrTooLarge, len(body), MaxMessage)
	}
	return g.produce(ctx, &key, body, false)
}

// Seal declares that the local member will send no more messages for a key. Every producer must
// call it, even if it has sent nothing. When each producer has sealed the key or left the view, a
// consumer receives an event of KindSealed, after all messages of the key. A
// consumer that no message or seal of the key has reached receives no event.
//
// Seal blocks and fails like Produce. Repeating a recent seal has no effect.
func (g *Group) Seal(ctx context.Context, key Key) error {
	return g.produce(ctx, &key, nil, true)
}

func (g *Group) produce(ctx context.Context, key *Key, body []byte, seal bool) error {
	if err := key.validate(); err != nil {
		return err
	}

	return g.await(ctx, &g.blockedCalls, func(now endpoint.Instant) error {
		return g.service.produce(now, key, body, seal)
	})
}

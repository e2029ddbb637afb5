package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A Key identifies a set of messages, such as one batch or one time window, whose consumers need to
// know when they have all of it. Producers add messages with Group.Produce and finish with
// Group.Seal. See Alvaro, Conway, Hellerstein and Maier, "Blazes", ICDE 2014.
//
// All producers must use equal values in all fields, apart from the order of the lists. Keys that
// differ in any field are unrelated, and each of them waits for the seals of all its producers.
type Key struct {
	// Name is chosen by the application. It has at most 1024 bytes.
	Name string
	// View is the number of a view, and is required. Only members that have been in the group without
	// interruption since that view produce or consume the key. To agree on the number, start the work
	// at a view event or an ordered message, and use the number of the latest view event.
	View uint64
	// Producers lists the members that must seal the key. It must not be empty.
	Producers []fabric.MemberID
	// Consumers lists the members that receive the key's messages. If it is empty, all members do.
	Consumers []fabric.MemberID
}

// Sealed reports that a consumer will receive no more messages for a key.
type Sealed struct {
	// Missing lists, in ascending order, the producers whose seal had not arrived when they or the
	// consumer left the view. The consumer has received a prefix of the messages of each, and all
	// messages of the other producers. Consumers may differ in Missing, but those for which it is
	// empty have received the same messages.
	Missing []fabric.MemberID
}

// Errors returned by Produce and Seal.
var (
	// ErrKey is returned if a key is invalid, if the local member is not one of its producers, or if
	// the member already has 65,536 unsealed keys.
	ErrKey = errors.New("ordered: invalid key")
	// ErrStaleKey is returned if the local member has joined or left the group since Key.View.
	ErrStaleKey = errors.New("ordered: stale key")
	// ErrSealed is returned by Produce if the local member has sealed the key. A member detects this
	// mistake for its latest 65,536 seals.
	ErrSealed = errors.New("ordered: key is already sealed")
)

func (k *Key) validate() error {
	switch {
	case len(k.Name) > maxKeyName:
		return fmt.Errorf("%w: Name has %d bytes: want at most %d", ErrKey, len(k.Name), maxKeyName)
	case k.View == 0:
		return fmt.Errorf("%w: View must be set to the number of a view that contains the producers and consumers",
			ErrKey)
	case len(k.Producers) == 0:
		return fmt.Errorf("%w: Producers must list the members that seal the key", ErrKey)
	}

	for _, ids := range [...][]fabric.MemberID{k.Producers, k.Consumers} {
		for i, id := range ids {
			if id == 0 || i >= barrier.MaxMembers || slices.Contains(ids[:i], id) {
				return fmt.Errorf("%w: members %v: want at most %d distinct, nonzero IDs",
					ErrKey, ids, barrier.MaxMembers)
			}
		}
	}
	return nil
}

// Produce sends a copy of body, which has at most MaxMessage bytes, to the consumers of a key. They
// receive it as an event whose Key is set. While both stay in the view, a consumer receives a
// producer's messages exactly once and in the order in which they were sent. The messages are not
// ordered relative to those of other producers, to ordered messages or to views. They can even
// precede a joiner's first view, so their effects must be kept out of Snapshot and Restore.
//
// Produce returns when the message is queued; use Leave to stop without losing it. It blocks until the
// member has reached Key.View, and while a consumer is more than Settings.WindowBytes behind, so it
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
// consumer receives an event whose Key and Sealed are set, after all messages of the key. A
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

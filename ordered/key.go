package ordered

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxKeyName is the maximum length of Key.Name in bytes.
const maxKeyName = 1024

// A Key identifies a set of messages, such as one batch or one time window, whose consumers need to
// know when they have all of it. Producers add messages with Group.Produce and finish with
// Group.Seal, which promises that they will send no more. These keyed messages have no position in the
// order. See Alvaro, Conway, Hellerstein and Maier, "Blazes", ICDE 2014.
// Keys and seals are experimental.
//
// All producers must use equal values in all fields, apart from the order of the lists. Keys that
// differ in any field are unrelated, and each of them waits for the seals of all its producers.
//
//	key := ordered.Key{Name: "batch 7", View: view, Producers: []fabric.MemberID{1, 2}}
//	err := g.Produce(ctx, key, body) // any number of times, on members 1 and 2
//	err = g.Seal(ctx, key)           // once, on members 1 and 2
//
// A failing producer's seal may reach some consumers and not others, so one consumer can find the batch
// complete while another does not; see Event.Missing. If the consumers must stay identical, they must not apply
// an incomplete batch. The program must then send the whole batch again, including the failed producer's part,
// under a key with the new view's number. Consumers that have applied the first batch must ignore the
// repetition.
//
// A producer can have 65,536 unsealed keys; see [ErrKey]. A consumer also tracks at most 65,536 incomplete keys
// that it first saw from the same producer. At a further key, the consumer stops reading that producer's keyed
// messages until the other producers' seals complete one of those keys.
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

// A keyEnd reports that a consumer will receive no more messages for a key. See Event.Missing.
type keyEnd struct {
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
			if id == 0 || i >= viewchange.MaxMembers || slices.Contains(ids[:i], id) {
				return fmt.Errorf("%w: members %v: want at most %d distinct, nonzero IDs",
					ErrKey, ids, viewchange.MaxMembers)
			}
		}
	}
	return nil
}

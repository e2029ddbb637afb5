package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	// maxRelays limits the number of relays that are tried at the same time for one connection.
	maxRelays = 4
	// relayAfter is how long to wait for one relay before also trying the next. A relay may have
	// failed without being detected yet.
	relayAfter = 50 * time.Millisecond
)

var errNoRelay = errors.New("no directly connected member can reach the peer")

// firstRelay calls try for each relay in turn and returns the first successful result. The next
// attempt starts when one fails or after relayAfter, so up to maxRelays attempts may overlap. No
// relay is left out, because the first ones may all be members that refuse to relay.
//
// The context passed to try is canceled when firstRelay returns, and try must then return promptly.
// Results that arrive too late are closed. The attempts are added to wg, on which the caller must
// not be waiting yet.
func firstRelay[T io.Closer](
	ctx context.Context, wg *sync.WaitGroup, relays []*Peer, try func(ctx context.Context, via *Peer) (T, error),
) (first T, err error) {
	if len(relays) == 0 {
		return first, errNoRelay
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The channels have no buffer, so every result is either returned or closed by its attempt.
	won := make(chan T)
	failed := make(chan error)
	over := make(chan struct{})
	defer close(over)

	start := func(via *Peer) {
		wg.Go(func() {
			c, err := try(ctx, via)
			if err != nil {
				select {
				case failed <- fmt.Errorf("connect through member %s: %w", via.id, err):
				case <-over:
				}
				return
			}

			select {
			case won <- c:
			case <-over:
				c.Close()
			}
		})
	}

	next := time.NewTimer(relayAfter)
	defer next.Stop()

	var faults []error
	start(relays[0])
	started := 1
	for {
		select {
		case first = <-won:
			return first, nil
		case err := <-failed:
			faults = append(faults, err)
			if len(faults) == len(relays) {
				return first, errors.Join(faults...)
			}
		case <-next.C:
		}

		running := started - len(faults)
		if started < len(relays) && running < maxRelays {
			start(relays[started])
			started++
			next.Reset(relayAfter)
		}
	}
}

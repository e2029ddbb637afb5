package clusterbench

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// errWrongEvent is returned if a watcher skips an event, repeats one, or gets one that it should not.
var errWrongEvent = fmt.Errorf("%w: a watcher got a wrong event", errWrongWork)

// An eventRange describes the events that a watcher must receive: one for each revision from first to last.
type eventRange struct {
	first int64
	last  int64
	// withPrevious requires the previous version of each key that had one.
	withPrevious bool
}

// await returns when the watcher has received the last event. It fails unless all have arrived in order.
func (r eventRange) await(watcher clientv3.WatchChan) error {
	next := r.first
	for response := range watcher {
		if err := response.Err(); err != nil {
			return fmt.Errorf("%w: a watch failed before revision %d: %w", errWrongWork, next, err)
		}

		for _, event := range response.Events {
			if err := r.check(event, next); err != nil {
				return err
			}
			next++
		}
		if next > r.last {
			return nil
		}
	}
	return fmt.Errorf("%w: a watch ended before revision %d", errWrongWork, next)
}

func (r eventRange) check(event *clientv3.Event, want int64) error {
	kv := event.Kv
	switch {
	case want > r.last:
		return fmt.Errorf("%w: revision %d follows the last one, %d", errWrongEvent, kv.ModRevision, r.last)
	case kv.ModRevision != want:
		return fmt.Errorf("%w: it has revision %d, want %d", errWrongEvent, kv.ModRevision, want)
	case r.withPrevious && event.PrevKv.GetVersion() != kv.Version-1:
		return fmt.Errorf("%w: revision %d lacks the previous version of %s", errWrongEvent, want, kv.Key)
	}
	return nil
}

package mvcc

import (
	"context"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A dvWatcher is the state that the patch adds to a watcher. The store's lock guards all but announced.
type dvWatcher struct {
	announced  atomic.Bool
	awaitsTick bool // its first batch is too large to be hurried, or a repetition
	replaying  bool // its last batch was full
}

// NewWatchStream implements Watchable.
func (c *dvCatchUp) NewWatchStream() WatchStream {
	return &dvWatchStream{WatchStream: c.watchableStore.NewWatchStream(), catchUp: c}
}

// NewWatchStream implements Watchable.
func (s *DVStore) NewWatchStream() WatchStream { return s.dvCatchUp.NewWatchStream() }

// A dvWatchStream is a stream of a store that has a dvCatchUp.
//
// A client that chooses the IDs of its watchers may reuse one while events of the earlier watcher are queued, and etcd
// then confuses the two. Hurrying would make that more likely, so from the first such ID on, the stream's
// new watchers are served as by etcd.
type dvWatchStream struct {
	WatchStream
	catchUp *dvCatchUp

	choosesIDs atomic.Bool
	// unannounced is the lowest ID that has not been announced, because etcd's own IDs ascend. Only the goroutine that
	// sends the responses uses it.
	unannounced WatchID
}

func (ws *dvWatchStream) Watch(
	ctx context.Context, id WatchID, key, end []byte, from int64, filters ...FilterFunc,
) (WatchID, error) {
	if id != clientv3.AutoWatchID {
		ws.choosesIDs.Store(true)
	}
	return ws.WatchStream.Watch(ctx, id, key, end, from, filters...)
}

// DVAnnounce records that the client knows of a watcher, which may then be served ahead of etcd's pace. Until then, a
// progress notification could overtake its events. It reports whether the watcher has a start revision.
func (ws *dvWatchStream) DVAnnounce(id WatchID) (mayLag bool) {
	if ws.choosesIDs.Load() {
		return false
	}

	ws.unannounced = max(ws.unannounced, id+1)
	mayLag = ws.WatchStream.DVAnnounce(id)
	if mayLag {
		ws.catchUp.wake()
	}
	return mayLag
}

// DVWasAnnounced reports whether an ID has certainly had its only announcement.
func (ws *dvWatchStream) DVWasAnnounced(id WatchID) bool {
	return id < ws.unannounced && !ws.choosesIDs.Load()
}

func (ws *watchStream) DVWasAnnounced(WatchID) bool { return false }

func (ws *watchStream) DVAnnounce(id WatchID) (mayLag bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	w := ws.watchers[id]
	if w == nil {
		return false
	}
	w.dv.announced.Store(true)
	return w.startRev != 0
}

package mvcc

import "sync/atomic"

// A dvWatcher is the state that the patch adds to a watcher.
type dvWatcher struct {
	announced atomic.Bool
	hurried   int // how many batches it has got ahead of etcd's pace since it began to lag; guarded by the store's lock
}

// NewWatchStream implements Watchable.
func (c *dvCatchUp) NewWatchStream() WatchStream {
	return dvWatchStream{WatchStream: c.watchableStore.NewWatchStream(), catchUp: c}
}

// NewWatchStream implements Watchable.
func (s *DVStore) NewWatchStream() WatchStream { return s.dvCatchUp.NewWatchStream() }

// A dvWatchStream is a stream of a store that has a dvCatchUp.
type dvWatchStream struct {
	WatchStream
	catchUp *dvCatchUp
}

func (ws dvWatchStream) DVAnnounce(id WatchID) (mayLag bool) {
	mayLag = ws.WatchStream.DVAnnounce(id)
	if mayLag {
		ws.catchUp.wake()
	}
	return mayLag
}

// DVAnnounce records that the client knows of a watcher, which may then be served ahead of etcd's pace. Until then,
// its events could be taken for another watcher's, or be overtaken by a progress notification. It reports whether
// the watcher has a start revision.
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

// DVWatches reports whether the stream has a watcher with the given ID.
func (ws *watchStream) DVWatches(id WatchID) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.watchers[id] != nil
}

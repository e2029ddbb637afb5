//go:build patched && !race

package storetest

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/dev/poll"
)

// isHashing reports whether some goroutine is hashing a record.
func isHashing() bool {
	stacks := make([]byte, 64<<10)
	return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("mvcc.dvHashRecord"))
}

// A write that waited for the index would hold up all ranges. The race detector slows the put down, but not the
// hashing, so the two would never overlap with it.
func TestWriteChangesIndexWhileEventsOfLaggingWatcherAreHashed(t *testing.T) {
	s := newStore(t)

	// The hashing must outlast several time slices, or it overlaps with nothing on a single CPU.
	for i := range 160 {
		s.put(fmt.Sprint("key", i), strings.Repeat("x", 1<<20))
	}
	s.Commit()

	poll.Until(t, "a put has begun and returned during one round of hashing", func() (overlapped bool) {
		stream := s.NewWatchStream()
		defer stream.Close()
		_, err := stream.Watch(t.Context(), 0, []byte("key"), allKeys, 1)
		s.must(err)

		for !isHashing() {
			if len(stream.Chan()) > 0 {
				return false
			}
		}

		// Only the end of the transaction waits for the watcher, as in stock etcd.
		txn := s.Write(noTrace())
		defer txn.End()
		txn.Put([]byte("another"), nil, lease.NoLease)
		return isHashing()
	})
}

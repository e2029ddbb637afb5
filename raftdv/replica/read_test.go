package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/raftdv"
)

func TestReadIgnoresTheAnswerToAnAbandonedOne(t *testing.T) {
	var q readers
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()

	abandoned, err := q.add(ctx)
	must(t, err)
	late := []raft.ReadState{{Index: 7, RequestCtx: binary.LittleEndian.AppendUint64(nil, abandoned.id)}}
	q.answer(late) // It arrives just too late, or else after the removal.
	q.remove(abandoned)

	next, err := q.add(ctx)
	must(t, err)
	q.answer(late)
	if len(next.events) > 0 {
		t.Error("a read has taken the answer to an earlier one")
	}
}

func TestEachReadWithoutADeadlineEndsAfterRetryTimeout(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1)
		m := c.members[1]

		took := make(chan time.Duration)
		for range 3 {
			go func() {
				began := time.Now()
				if err := m.Read(context.Background(), nil); !errors.Is(err, context.DeadlineExceeded) {
					c.Errorf("Read() = %v, want a timeout", err)
				}
				took <- time.Since(began)
			}()
			time.Sleep(time.Second)
		}
		for range 3 {
			if got := <-took; got != m.cfg.RetryTimeout {
				c.Errorf("a read has ended after %v, want %v", got, m.cfg.RetryTimeout)
			}
		}
	})
}

func TestWaitingReadsAreLimitedAndEndWithTheReplica(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1)
		m := c.members[1]

		waiting := make(chan error)
		go func() { waiting <- m.Read(c.Context(), nil) }()
		synctest.Wait()
		for range maxReads - 1 {
			_, err := m.readers.add(c.Context())
			must(c, err)
		}
		wantError(c.T, m.Read(c.Context(), nil), raftdv.ErrBusy, false)

		must(c, m.Close())
		wantError(c.T, <-waiting, ErrClosed, false)
	})
}

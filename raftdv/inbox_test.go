package raftdv

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func TestInboxWakesOnlyForWhatItsOwnerListensTo(t *testing.T) {
	for _, listened := range []urgency{forAppend, forReady, atOnce} {
		for _, added := range []urgency{forAppend, forReady, atOnce} {
			for _, listensFirst := range []bool{false, true} {
				q := &inbox{wake: make(chan struct{}, 1)}
				if listensFirst {
					q.listen(listened)
				}
				must(t, q.add(t.Context(), input{}, added))
				if !listensFirst {
					q.listen(listened)
				}

				if woken := len(q.wake) > 0; woken != (added >= listened) {
					t.Errorf("listening for %d (first: %v), an input of urgency %d wakes: %v", listened, listensFirst, added, woken)
				}
			}
		}
	}
}

func TestFullInboxWakesItsOwnerAndBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		q := &inbox{wake: make(chan struct{}, 1), stopped: ctx.Done()}
		large := input{m: proposalOf(&raftpb.Entry{Data: make([]byte, 1<<20)})}
		result := make(chan error, 1)
		overfill := func() {
			q.listen(atOnce)
			for range maxInputBytes >> 20 {
				must(t, q.add(t.Context(), large, forReady))
			}
			<-q.wake

			go func() { result <- q.add(t.Context(), large, forReady) }()
			if synctest.Wait(); len(result) > 0 {
				t.Fatal("a full inbox has accepted an input")
			}
		}

		overfill()
		q.take(nil)
		must(t, <-result)
		if got := len(q.take(nil)); got != 1 {
			t.Errorf("the inbox holds %d inputs, want the one that has waited", got)
		}

		overfill()
		stop()
		if err := <-result; !errors.Is(err, raft.ErrStopped) {
			t.Errorf("add returned %v after the stop, want raft.ErrStopped", err)
		}
	})
}

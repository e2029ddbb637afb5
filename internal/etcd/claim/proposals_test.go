package claim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
)

// users is a server whose authentication is enabled at revision 7.
type users struct{ unusedAuthStore }

type unusedAuthStore = auth.AuthStore

func (u users) AuthStore() auth.AuthStore { return u }
func (users) IsAuthEnabled() bool         { return true }
func (users) Revision() uint64            { return 7 }

func TestAttemptsToWriteEndWithTheCallAndItsResultIsAwaitedLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call, cancel := context.WithCancel(t.Context())
		write, release := awaitingResult(call)
		defer release()

		request := &pb.InternalRaftRequest{Txn: &pb.TxnRequest{}}
		attempts, _, err := BeforePropose(write, users{}, request, nil)
		if err != nil || attempts.Err() != nil {
			t.Fatalf("got the errors %v and %v before the call was canceled", err, attempts.Err())
		}

		cancel()
		synctest.Wait()
		if attempts.Err() == nil || write.Err() != nil {
			t.Errorf("the attempts have ended with %v and the wait with %v, want only the first", attempts.Err(), write.Err())
		}
		if _, _, err := BeforePropose(write, users{}, request, nil); err == nil {
			t.Error("the write of a canceled call is proposed")
		}

		canceled := time.Now()
		<-write.Done()
		if waited := time.Since(canceled); waited != maxResultWait {
			t.Errorf("the result was awaited for %v, want %v", waited, maxResultWait)
		}
	})
}

func TestOnlyWithdrawalIsProposedAsRoot(t *testing.T) {
	write, release := awaitingResult(t.Context())
	defer release()

	for name, c := range map[string]struct {
		ctx  context.Context
		want string
	}{
		"a client's transaction": {t.Context(), "client"},
		"a call's write":         {write, "client"},
		"a withdrawal":           {withdrawing(t.Context()), rootUser},
	} {
		request := &pb.InternalRaftRequest{
			Header: &pb.RequestHeader{ID: 5, Username: "client", AuthRevision: 7},
			Txn:    &pb.TxnRequest{},
		}
		data, _ := proto.Marshal(request)
		_, data, err := BeforePropose(c.ctx, users{}, request, data)

		var proposed pb.InternalRaftRequest
		if err != nil || proto.Unmarshal(data, &proposed) != nil {
			t.Fatalf("%s: got the error %v and the data %x", name, err, data)
		}
		if got := proposed.Header; got.Username != c.want || got.ID != 5 || got.AuthRevision != 7 {
			t.Errorf("%s has the header %v, want the user %s", name, got, c.want)
		}
	}
}

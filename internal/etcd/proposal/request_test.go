package proposal

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestOrdinaryRequestsPassWithoutAllocations(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("k"), Lease: 1}
	putOp := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}

	for name, r := range map[string]*pb.InternalRaftRequest{
		"put":                    {Put: put},
		"update by Kubernetes":   {Txn: nested(putOp, sortOp(0)).GetRequestTxn()},
		"deletion by Kubernetes": {Txn: nested(deleteOp("k", ""), sortOp(0)).GetRequestTxn()},
		"lock":                   {Txn: nested(putOp, sortOp(pb.RangeRequest_CREATE)).GetRequestTxn()},
	} {
		var err error
		allocations := testing.AllocsPerRun(100, func() { err = RestoreCode(CheckRequest(r)) })
		if err != nil || allocations > 0 {
			t.Errorf("%s: the check returned %v after %v allocations", name, err, allocations)
		}
	}
}

func TestOnlyRefusalsBecomeInvalidArgument(t *testing.T) {
	fromEtcd := status.Error(codes.Unknown, CheckMemberChange([]byte("junk")).Error())
	if got := status.Code(RestoreCode(fromEtcd)); got != codes.InvalidArgument {
		t.Errorf("a refusal has the code %v", got)
	}

	for _, err := range []error{nil, rpctypes.ErrGRPCTimeout, errors.New("other")} {
		if got := RestoreCode(err); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
}

func TestLargeTransactionIsCheckedToItsEnd(t *testing.T) {
	r := new(pb.TxnRequest)
	for i := range 10_000 {
		r.Success = append(r.Success, deleteOp("d"+strconv.Itoa(i), ""), keepValueOp("k"+strconv.Itoa(i)))
	}
	if err := checkTxn(r); err != nil {
		t.Fatal(err)
	}

	r.Success = append(r.Success, keepValueOp("d0"))
	if checkTxn(r) == nil {
		t.Error("a conflict between the first and the last operation was accepted")
	}
}

func TestNestingIsRefusedWhereDecodingFails(t *testing.T) {
	for depth, want := range map[int]verdict{maxTxnDepth: accepted, maxTxnDepth + 1: refused} {
		op := sortOp(0)
		for range depth - 1 {
			op = unreachable(op)
		}
		e := txn(op)

		if got := verdictOn(e); got != want {
			t.Errorf("depth %d is %s, want %s", depth, got, want)
		}
		if err := proto.Unmarshal(e.Data, new(pb.InternalRaftRequest)); (err == nil) != (want == accepted) {
			t.Errorf("decoding at depth %d returned %v", depth, err)
		}
	}
}

func TestTransactionIsRefusedExactlyIfOnePathHasConflict(t *testing.T) {
	g := generator{source: rand.New(rand.NewPCG(1, 0))}
	for range 5000 {
		r := g.branchingTxn(3)
		want := pathHasConflict(nil, []*pb.RequestOp{txnOp(r)})
		if err := checkTxn(r); (err != nil) != want {
			t.Fatalf("the check returned %v for %v", err, r)
		}
	}
}

// branchingTxn returns a transaction whose operations are likely to meet on a key.
func (g generator) branchingTxn(depth int) *pb.TxnRequest {
	key := func() string { return pick(g, "a", "a\x00", "b", "c", "d", "e", "f", "g") }
	branch := func() (ops []*pb.RequestOp) {
		for range g.IntN(4) {
			op := pick(g, keepValueOp(key()), deleteOp(key(), pick(g, "", "", "\x00", key())))
			if depth > 0 && g.IntN(3) == 0 {
				op = txnOp(g.branchingTxn(depth - 1))
			}
			ops = append(ops, op)
		}
		return ops
	}
	return &pb.TxnRequest{Compare: make([]*pb.Compare, g.IntN(4)), Success: branch(), Failure: branch()}
}

// pathHasConflict tries every path through ops, which follow the given deletions.
func pathHasConflict(deletions []*pb.DeleteRangeRequest, ops []*pb.RequestOp) bool {
	for i, op := range ops {
		if r := op.GetRequestTxn(); r != nil {
			via := func(branch []*pb.RequestOp) bool {
				return pathHasConflict(deletions, slices.Concat(branch, ops[i+1:]))
			}
			return via(r.Success) || (len(r.Compare) > 0 && via(r.Failure))
		}
		if r := op.GetRequestDeleteRange(); r != nil {
			deletions = append(deletions, r)
			continue
		}

		for _, r := range deletions {
			if inRange(string(op.GetRequestPut().Key), string(r.Key), string(r.RangeEnd)) {
				return true
			}
		}
	}
	return false
}

func inRange(key, begin, end string) bool {
	if end == "" {
		return key == begin
	}
	return key >= begin && (key < end || end == "\x00")
}

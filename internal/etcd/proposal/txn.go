package proposal

import (
	"bytes"
	"errors"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// maxTxnDepth bounds the nesting of transactions to what protobuf decodes. Each level takes two messages.
// The enclosing request and the innermost operation take one each.
const maxTxnDepth = (protowire.DefaultRecursionLimit - 2) / 2

func checkTxn(r *pb.TxnRequest) error {
	var s survey
	if err := s.add(r, 1); err != nil {
		return err
	}
	if s.deletes && s.needsKey && newPlan(r).hasConflict() {
		return blameless("operations of the transaction conflict on a key; send them separately")
	}
	return nil
}

// needsKey reports whether r is valid only for a key that exists.
func needsKey(r *pb.PutRequest) bool { return r.GetIgnoreValue() || r.GetIgnoreLease() }

// A survey records which kinds of operations a transaction has, without allocating memory.
type survey struct {
	deletes  bool
	needsKey bool
}

// add records the operations of r, which is at the given depth, and returns an error if one is invalid by itself.
func (s *survey) add(r *pb.TxnRequest, depth int) error {
	if depth > maxTxnDepth {
		return blameless("transactions are nested more than %d levels deep", maxTxnDepth)
	}

	for _, branch := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range branch {
			if err := s.addOperation(op, depth); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *survey) addOperation(op *pb.RequestOp, depth int) error {
	switch r := op.GetRequest().(type) {
	case nil:
		return errors.New("a transaction has an operation that is empty or unknown")
	case *pb.RequestOp_RequestRange:
		return checkRange(r.RequestRange)
	case *pb.RequestOp_RequestPut:
		s.needsKey = s.needsKey || needsKey(r.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		s.deletes = true
	case *pb.RequestOp_RequestTxn:
		return s.add(r.RequestTxn, depth+1)
	}
	return nil
}

// A plan says which operations of a transaction can run before which.
//
// It orders the operations twice. An operation's index is its position if every success branch is listed
// before its failure branch, and its rank is its position if every failure branch is listed first. The two
// orders disagree on exactly those pairs of operations that exclude each other. One operation can
// therefore run before another if both its index and its rank are lower.
type plan struct {
	ops []*pb.RequestOp // by index, without the nested transactions themselves
	// The rank of ops[i] is i plus the sum of shifts[:i+1]. In this form, two branches change places in
	// constant time.
	shifts []int
	// keys holds the keys that operations need, sorted.
	keys [][]byte
}

func newPlan(r *pb.TxnRequest) *plan {
	p := &plan{shifts: []int{0}}
	p.addTxn(r)
	slices.SortFunc(p.keys, bytes.Compare)
	return p
}

func (p *plan) addTxn(r *pb.TxnRequest) {
	begin := len(p.ops)
	p.addBranch(r.GetSuccess())
	if len(r.GetCompare()) == 0 {
		return // The transaction cannot fail.
	}

	middle := len(p.ops)
	p.addBranch(r.GetFailure())
	end := len(p.ops)

	p.shift(begin, middle, end-middle)
	p.shift(middle, end, begin-middle)
}

func (p *plan) addBranch(ops []*pb.RequestOp) {
	for _, op := range ops {
		if nested := op.GetRequestTxn(); nested != nil {
			p.addTxn(nested)
			continue
		}

		p.ops = append(p.ops, op)
		p.shifts = append(p.shifts, 0)
		if put := op.GetRequestPut(); needsKey(put) {
			p.keys = append(p.keys, put.Key)
		}
	}
}

// shift adds delta to the ranks of ops[begin:end].
func (p *plan) shift(begin, end, delta int) {
	p.shifts[begin] += delta
	p.shifts[end] -= delta
}

// hasConflict reports whether one operation can invalidate a later one.
func (p *plan) hasConflict() bool {
	deletedAt := newMinTree(len(p.keys)) // the lowest rank so far, for each key
	shift := 0

	for index, op := range p.ops {
		shift += p.shifts[index]
		rank := index + shift

		if deletion := op.GetRequestDeleteRange(); deletion != nil {
			begin, end := p.keysIn(deletion)
			deletedAt.lower(begin, end, rank)
		}
		if put := op.GetRequestPut(); needsKey(put) && deletedAt.get(p.search(put.Key)) < rank {
			return true
		}
	}
	return false
}

// keysIn returns the part of p.keys that lies in the range of r. It is empty if end is not above begin.
func (p *plan) keysIn(r *pb.DeleteRangeRequest) (begin, end int) {
	begin = p.search(r.Key)
	switch string(r.RangeEnd) {
	case "":
		return begin, p.search(slices.Concat(r.Key, []byte{0}))
	case "\x00":
		return begin, len(p.keys)
	}
	return begin, p.search(r.RangeEnd)
}

// search returns the position of the first element of p.keys that is not below key.
func (p *plan) search(key []byte) int {
	i, _ := slices.BinarySearchFunc(p.keys, key, bytes.Compare)
	return i
}

// A minTree is a segment tree over n integers, whose methods take O(log n) time. The leaves are its second
// half, and node i has the parent i/2. Each integer is the minimum on the path from its leaf to the root.
type minTree []int

func newMinTree(n int) minTree { return slices.Repeat(minTree{math.MaxInt}, 2*n) }

// lower reduces the integers at the positions [begin, end) to at most limit.
func (t minTree) lower(begin, end, limit int) {
	begin += len(t) / 2
	end += len(t) / 2

	for begin < end {
		// The nodes between the two outer ones are left to their parents.
		t[begin] = min(t[begin], limit)
		t[end-1] = min(t[end-1], limit)
		begin = (begin + 1) / 2
		end /= 2
	}
}

func (t minTree) get(position int) int {
	value := math.MaxInt
	for node := position + len(t)/2; node > 0; node /= 2 {
		value = min(value, t[node])
	}
	return value
}

package proposal

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// maxComparisons limits how many pairs of a put and a deletion are compared in one transaction. Further
// pairs are accepted unchecked. With etcd's default of 128 operations, there are a few thousand.
const maxComparisons = 1 << 24

func checkRange(r *pb.RangeRequest) error {
	if _, known := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]; !known {
		return fmt.Errorf("a range has the unknown sort target %d", r.GetSortTarget())
	}
	return nil
}

func checkTxn(r *pb.TxnRequest) error {
	if r == nil {
		return nil
	}
	var w txnWalker
	return w.txn(r)
}

// A txnWalker checks the operations of a transaction in the order in which etcd may apply them.
type txnWalker struct {
	deletions   []*pb.DeleteRangeRequest // those that may precede the current operation
	comparisons int
}

func (w *txnWalker) txn(r *pb.TxnRequest) error {
	before := len(w.deletions)
	if err := w.operations(r.GetSuccess()); err != nil {
		return err
	}

	// The two branches exclude each other, but either may precede what follows the transaction.
	onSuccess := slices.Clone(w.deletions[before:])
	w.deletions = w.deletions[:before]
	if err := w.operations(r.GetFailure()); err != nil {
		return err
	}
	w.deletions = append(w.deletions, onSuccess...)
	return nil
}

func (w *txnWalker) operations(ops []*pb.RequestOp) error {
	for _, op := range ops {
		if err := w.operation(op); err != nil {
			return err
		}
	}
	return nil
}

func (w *txnWalker) operation(op *pb.RequestOp) error {
	switch r := op.GetRequest().(type) {
	case nil:
		return errors.New("a transaction has an operation that is empty or unknown")
	case *pb.RequestOp_RequestRange:
		return checkRange(r.RequestRange)
	case *pb.RequestOp_RequestPut:
		return w.put(r.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		w.deletions = append(w.deletions, r.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return w.txn(r.RequestTxn)
	}
	return nil
}

// put refuses a put that keeps the value or the lease of a key which the transaction may have deleted.
// etcd checks that the key exists before it applies the first operation, and relies on that.
//
// etcd's API refuses most puts that overlap with a deletion, but overlooks a deletion that has no upper
// end. The sender may therefore be passing on a client's request.
func (w *txnWalker) put(r *pb.PutRequest) error {
	needsKey := r.GetIgnoreValue() || r.GetIgnoreLease()
	if !needsKey || w.comparisons >= maxComparisons {
		return nil
	}

	w.comparisons += len(w.deletions)
	for _, d := range w.deletions {
		if deletes(d, r.GetKey()) {
			return blameless("a transaction keeps the value or the lease of a key that it has deleted")
		}
	}
	return nil
}

// deletes reports whether key lies in the range of d.
func deletes(d *pb.DeleteRangeRequest, key []byte) bool {
	end := d.GetRangeEnd()
	if len(end) == 0 {
		return bytes.Equal(key, d.GetKey())
	}

	unbounded := bytes.Equal(end, []byte{0})
	return bytes.Compare(key, d.GetKey()) >= 0 && (unbounded || bytes.Compare(key, end) < 0)
}

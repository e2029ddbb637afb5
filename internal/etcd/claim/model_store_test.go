//go:build !race

package claim

import (
	"cmp"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	queuePrefix  = "queue/"
	ownKey       = queuePrefix + "own"
	holderKey    = queuePrefix + "holder"
	latecomerKey = queuePrefix + "latecomer"
)

var modelKeys = [...]string{ownKey, holderKey, latecomerKey}

// A store is a model of etcd's store that has only the keys of one queue.
type store struct {
	revision int64
	records  [len(modelKeys)]record
	expired  bool // whether the lease of ownKey has ended
}

// A record is the state of a key, or zero if the key does not exist.
type record struct {
	created  int64
	modified int64
	value    string
}

func (r record) exists() bool { return r.created != 0 }

func (s *store) get(key string) *record { return &s.records[slices.Index(modelKeys[:], key)] }
func (s *store) own() record            { return *s.get(ownKey) }

func (s *store) isFirst() bool {
	isOlder := func(r record) bool { return r.exists() && r.created < s.own().created }
	return s.own().exists() && !slices.ContainsFunc(s.records[:], isOlder)
}

func (s *store) put(key, value string) {
	s.revision++
	r := s.get(key)
	*r = record{created: cmp.Or(r.created, s.revision), modified: s.revision, value: value}
}

func (s *store) delete(key string) {
	if r := s.get(key); r.exists() {
		s.revision++
		*r = record{}
	}
}

// txn applies a transaction that has at most one write, and compares only revisions for equality.
func (s *store) txn(txn *pb.TxnRequest) (*pb.TxnResponse, error) {
	resp := &pb.TxnResponse{Succeeded: !slices.ContainsFunc(txn.Compare, s.differs)}
	ops := txn.Failure
	if resp.Succeeded {
		ops = txn.Success
	}

	for _, op := range ops {
		result := new(pb.ResponseOp)
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			result.Response = &pb.ResponseOp_ResponseRange{ResponseRange: s.read(op.RequestRange)}
		case *pb.RequestOp_RequestDeleteRange:
			s.delete(string(op.RequestDeleteRange.Key))
		case *pb.RequestOp_RequestPut:
			if err := s.write(op.RequestPut); err != nil {
				return nil, err
			}
		}
		resp.Responses = append(resp.Responses, result)
	}

	resp.Header = &pb.ResponseHeader{Revision: s.revision}
	return resp, nil
}

func (s *store) differs(c *pb.Compare) bool {
	r := s.get(string(c.Key))
	if c.Target == pb.Compare_CREATE {
		return r.created != c.GetCreateRevision()
	}
	return r.modified != c.GetModRevision()
}

func (s *store) write(put *pb.PutRequest) error {
	r := s.get(string(put.Key))
	switch {
	case s.expired:
		return rpctypes.ErrGRPCLeaseNotFound
	case put.IgnoreValue && !r.exists():
		return rpctypes.ErrGRPCKeyNotFound
	case put.IgnoreValue:
		s.put(string(put.Key), r.value)
	default:
		s.put(string(put.Key), string(put.Value))
	}
	return nil
}

// read returns the key of r, or the oldest or newest one with its prefix.
func (s *store) read(r *pb.RangeRequest) *pb.RangeResponse {
	var kvs []*mvccpb.KeyValue
	for i, found := range s.records {
		key := modelKeys[i]
		inRange := len(r.RangeEnd) > 0 || key == string(r.Key)
		if found.exists() && inRange && found.created <= cmp.Or(r.MaxCreateRevision, s.revision) {
			kvs = append(kvs, &mvccpb.KeyValue{
				Key:            []byte(key),
				CreateRevision: found.created,
				ModRevision:    found.modified,
				Value:          []byte(found.value),
			})
		}
	}

	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	if r.SortOrder == pb.RangeRequest_DESCEND {
		slices.Reverse(kvs)
	}
	return &pb.RangeResponse{Kvs: kvs[:min(1, len(kvs))]}
}

// summarize returns a text that is equal only for equal responses.
func summarize(resp *pb.TxnResponse) string {
	text := fmt.Sprint(resp.GetSucceeded(), resp.GetHeader().GetRevision())
	for _, op := range resp.GetResponses() {
		for _, kv := range op.GetResponseRange().GetKvs() {
			text += fmt.Sprintf("(%s %d %d %s)", kv.Key, kv.CreateRevision, kv.ModRevision, kv.Value)
		}
		text += ";"
	}
	return text
}

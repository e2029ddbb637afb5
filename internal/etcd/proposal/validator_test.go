package proposal

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport"
)

const knownMember = 1

var validator = Validator{IsKnown: func(id types.ID) bool { return id == knownMember }}

func encode(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return data
}

func normal(r *pb.InternalRaftRequest) *raftpb.Entry { return &raftpb.Entry{Data: encode(r)} }

// request returns the entry for r with a header.
func request(r *pb.InternalRaftRequest) *raftpb.Entry {
	r.Header = &pb.RequestHeader{ID: 7}
	return normal(r)
}

func change(cc *raftpb.ConfChange) *raftpb.Entry {
	return &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: encode(cc)}
}

func changeWith(typ raftpb.ConfChangeType, id uint64, context any) *raftpb.Entry {
	encoded, err := json.Marshal(context)
	if err != nil {
		panic(err)
	}
	return change(&raftpb.ConfChange{Type: &typ, NodeId: &id, Context: encoded})
}

func member(id types.ID, learner bool, urls ...string) membership.Member {
	return membership.Member{ID: id, RaftAttributes: membership.RaftAttributes{PeerURLs: urls, IsLearner: learner}}
}

// withField returns m with a field that its type does not define.
func withField[M proto.Message](m M) M {
	field := protowire.AppendTag(nil, 5000, protowire.BytesType)
	m.ProtoReflect().SetUnknown(protowire.AppendString(field, "new"))
	return m
}

func txn(ops ...*pb.RequestOp) *raftpb.Entry {
	return request(&pb.InternalRaftRequest{Txn: &pb.TxnRequest{Success: ops}})
}

func nested(success, failure *pb.RequestOp) *pb.RequestOp {
	return txnOp(&pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("absent")}},
		Success: []*pb.RequestOp{success},
		Failure: []*pb.RequestOp{failure},
	})
}

// unreachable returns a transaction that never runs ops.
func unreachable(ops ...*pb.RequestOp) *pb.RequestOp { return txnOp(&pb.TxnRequest{Failure: ops}) }

func txnOp(r *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
}

func deleteOp(key, end string) *pb.RequestOp {
	r := &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func keepValueOp(key string) *pb.RequestOp {
	r := &pb.PutRequest{Key: []byte(key), IgnoreValue: true}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func sortOp(target pb.RangeRequest_SortTarget) *pb.RequestOp {
	r := &pb.RangeRequest{Key: []byte("k"), SortTarget: target}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func alarm(action pb.AlarmRequest_AlarmAction, typ pb.AlarmType) *raftpb.Entry {
	return request(&pb.InternalRaftRequest{Alarm: &pb.AlarmRequest{Action: action, Alarm: typ}})
}

func permission(typ authpb.Permission_Type) *raftpb.Entry {
	r := &pb.AuthRoleGrantPermissionRequest{Perm: &authpb.Permission{PermType: typ}}
	return request(&pb.InternalRaftRequest{AuthRoleGrantPermission: r})
}

func clusterVersion(v string) *raftpb.Entry {
	return request(&pb.InternalRaftRequest{ClusterVersionSet: &membershippb.ClusterVersionSetRequest{Ver: v}})
}

func downgrade(enabled bool, v string) *raftpb.Entry {
	r := &membershippb.DowngradeInfoSetRequest{Enabled: enabled, Ver: v}
	return request(&pb.InternalRaftRequest{DowngradeInfoSet: r})
}

func attributes(id uint64, a *membershippb.Attributes) *raftpb.Entry {
	r := &membershippb.ClusterMemberAttrSetRequest{Member_ID: id, MemberAttributes: a}
	return request(&pb.InternalRaftRequest{ClusterMemberAttrSet: r})
}

// addRole encodes the request by hand, because name may be invalid UTF-8.
func addRole(name string) *raftpb.Entry {
	role := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name)
	e := request(&pb.InternalRaftRequest{})
	e.Data = protowire.AppendBytes(protowire.AppendTag(e.Data, 1200, protowire.BytesType), role)
	return e
}

type verdict string

const (
	accepted verdict = "accepted"
	refused  verdict = "refused without blame"
	blamed   verdict = "refused with blame"
)

func verdictOn(e *raftpb.Entry) verdict {
	err := validator.Check(e)
	if _, blameless := errors.AsType[transport.BlamelessError](err); blameless {
		return refused
	}
	if err != nil {
		return blamed
	}
	return accepted
}

const peerURL = "http://127.0.0.1:2380"

// samples lists entries with their verdicts. If panics is set, store.apply reports a panic. The
// other entries that are refused take effect later or elsewhere.
var samples = []struct {
	name   string
	entry  *raftpb.Entry
	want   verdict
	panics bool
}{
	{"put", putEntry(7, "v"), accepted, false},
	{"unknown fields", request(withField(&pb.InternalRaftRequest{Put: withField(&pb.PutRequest{})})), accepted, false},
	{"junk", &raftpb.Entry{Data: []byte("junk")}, blamed, true},
	{"no header", normal(&pb.InternalRaftRequest{Put: &pb.PutRequest{}}), blamed, true},
	{"no operation", request(&pb.InternalRaftRequest{}), blamed, true},
	{"unknown operation", request(withField(&pb.InternalRaftRequest{})), blamed, true},

	{"empty transaction", txn(), accepted, false},
	{"empty operation", txn(&pb.RequestOp{}), blamed, true},
	{"nested unknown operation", txn(nested(withField(&pb.RequestOp{}), sortOp(0))), blamed, true},
	{"sorted range", txn(sortOp(pb.RangeRequest_VALUE)), accepted, false},
	{"unknown sort target", txn(nested(sortOp(9), sortOp(0))), blamed, true},
	{"conflict", txn(deleteOp("a", "z"), keepValueOp("k")), refused, true},
	{"nested conflict", txn(nested(deleteOp("k", ""), sortOp(0)), keepValueOp("k")), refused, true},
	{"unreachable conflict", txn(unreachable(deleteOp("k", ""), keepValueOp("k"))), accepted, false},
	{"harmless order", txn(keepValueOp("k"), deleteOp("a", "z")), accepted, false},
	{"different branches", txn(nested(deleteOp("k", ""), keepValueOp("k"))), accepted, false},
	{"different keys", txn(deleteOp("a", "k"), keepValueOp("k")), accepted, false},

	{"alarm", alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT), accepted, false},
	{"unknown action", alarm(9, pb.AlarmType_NONE), refused, true},
	{"unknown alarm", alarm(pb.AlarmRequest_ACTIVATE, 9), refused, true},
	{"end of an unknown alarm", alarm(pb.AlarmRequest_DEACTIVATE, 9), accepted, true},
	{"permission", permission(authpb.Permission_READWRITE), accepted, false},
	{"unknown permission", permission(9), refused, true},
	{"role", addRole("r"), accepted, false},
	{"role with a long name", addRole(strings.Repeat("r", 1<<15+1)), refused, true},
	{"role that is not UTF-8", addRole("\xff"), refused, true},

	{"cluster version", clusterVersion("3.6.0"), accepted, false},
	{"malformed cluster version", clusterVersion("three"), blamed, true},
	{"ancient cluster version", clusterVersion("1.0.0"), blamed, false},
	{"future cluster version", clusterVersion("9.0.0"), refused, true},
	{"downgrade", downgrade(true, "3.6.0"), accepted, false},
	{"end of a downgrade", downgrade(false, ""), accepted, false},
	{"malformed downgrade", downgrade(true, ""), blamed, false},
	{"attributes", attributes(knownMember, &membershippb.Attributes{}), accepted, false},
	{"no attributes", attributes(knownMember, nil), blamed, true},
	{"attributes of a stranger", attributes(9, &membershippb.Attributes{}), refused, true},

	{"addition", changeWith(raftpb.ConfChangeAddNode, 2, member(2, false, peerURL)), accepted, false},
	{"learner", changeWith(raftpb.ConfChangeAddLearnerNode, 2, member(2, true, peerURL)), accepted, false},
	{"promotion", changeWith(raftpb.ConfChangeAddNode, 2, promotion(2)), accepted, false},
	{"update", changeWith(raftpb.ConfChangeUpdateNode, 2, member(2, false, peerURL)), accepted, false},
	{"removal of a stranger", removalEntry(7, 0), accepted, false},
	{"addition without a member", changeWith(raftpb.ConfChangeAddNode, 2, "text"), blamed, false},
	{"addition of another ID", changeWith(raftpb.ConfChangeAddNode, 2, member(3, false, peerURL)), blamed, false},
	{"addition of ID 0", changeWith(raftpb.ConfChangeAddNode, 0, member(0, false, peerURL)), blamed, false},
	{"addition without URLs", changeWith(raftpb.ConfChangeAddNode, 2, member(2, false)), refused, false},
	{"voter that is a learner", changeWith(raftpb.ConfChangeAddNode, 2, member(2, true, peerURL)), blamed, false},
	{"promotion to a learner", changeWith(raftpb.ConfChangeAddLearnerNode, 2, promotion(2)), blamed, false},
	{"update without a member", changeWith(raftpb.ConfChangeUpdateNode, 2, "text"), blamed, false},
	{"update of another ID", changeWith(raftpb.ConfChangeUpdateNode, 2, member(3, false, peerURL)), blamed, false},
	{"update with a bad URL", changeWith(raftpb.ConfChangeUpdateNode, 2, member(2, false, "x")), refused, false},
	{"unknown change", changeWith(9, 2, nil), blamed, false},
	{"joint change", &raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum()}, blamed, false},
	{"unknown entry type", &raftpb.Entry{Type: raftpb.EntryType(9).Enum()}, blamed, false},
}

func promotion(id types.ID) membership.ConfigChangeContext {
	return membership.ConfigChangeContext{Member: membership.Member{ID: id}, IsPromote: true}
}

func TestValidatorRefusesWhatEtcdCannotApply(t *testing.T) {
	for _, c := range samples {
		if got := verdictOn(c.entry); got != c.want {
			t.Errorf("%s: %s (%v), want %s", c.name, got, validator.Check(c.entry), c.want)
		}
	}
}

func BenchmarkValidatePut(b *testing.B) {
	e := putEntry(7, string(make([]byte, 256)))
	for b.Loop() {
		if err := validator.Check(e); err != nil {
			b.Fatal(err)
		}
	}
}

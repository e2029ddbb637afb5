package proposal

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/coreos/go-semver/semver"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peek"
	"github.com/raftdv/dv/internal/transport"
)

// A Validator recognizes the entries on which etcd panics. Once such an entry is committed, it can stop
// every member, and do so again after each restart.
//
// A Validator is no second API layer. It accepts unknown fields, and requests that etcd applies with an
// error. Its errors never quote the entry, which may be large or secret.
type Validator struct {
	// IsKnown reports whether id is a member or has been removed.
	IsKnown func(id types.ID) bool
}

// Check returns an error if etcd cannot decode or apply e. The error is a transport.BlamelessError if
// a correct member may have proposed e.
func (v Validator) Check(e *raftpb.Entry) error {
	switch e.GetType() {
	case raftpb.EntryNormal:
		// No check depends on the value of a put, which decoding would copy.
		return v.checkRequest(peek.WithoutLargeValues(e.GetData()))
	case raftpb.EntryConfChange:
		return checkMemberChange(e.GetData())
	}
	return fmt.Errorf("etcd does not support entries of type %v", e.GetType())
}

func blameless(format string, args ...any) error {
	return transport.BlamelessError{Err: fmt.Errorf(format, args...)}
}

func (v Validator) checkRequest(data []byte) error {
	if len(data) == 0 {
		return nil // etcd skips an empty entry.
	}

	// The higher limit leaves a client's excessive nesting to checkTxn, which does not blame the sender.
	decoder := proto.UnmarshalOptions{RecursionLimit: 2 * protowire.DefaultRecursionLimit}

	var r pb.InternalRaftRequest
	if err := decoder.Unmarshal(data, &r); err != nil {
		// etcd 3.6 passes on such a string from its client.
		if _, badString := errors.AsType[invalidUTF8Error](err); badString {
			return blameless("the request has a string that is not UTF-8")
		}
		return fmt.Errorf("the entry is no request: %w", err)
	}

	if r.ID == 0 && r.Header == nil {
		return errors.New("the request has no header")
	}
	if r.Put == nil && r.Txn == nil && !hasOperation(&r) { // The first two are a shortcut.
		return fmt.Errorf("the request has no operation that etcd %s knows", version.Version)
	}

	// etcd applies only one operation of a request that has several, but all of them are checked.
	return errors.Join(
		checkContent(&r),
		checkClusterVersion(r.ClusterVersionSet),
		checkDowngrade(&r),
		v.checkAttributes(r.ClusterMemberAttrSet),
	)
}

// invalidUTF8Error is the error with which protobuf rejects a string.
type invalidUTF8Error interface {
	error
	InvalidUTF8() bool
}

// hasOperation reports whether r has a known field other than its ID and its header.
func hasOperation(r *pb.InternalRaftRequest) (found bool) {
	r.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		found = field.Name() != "ID" && field.Name() != "header"
		return !found
	})
	return found
}

func checkClusterVersion(r *membershippb.ClusterVersionSetRequest) error {
	if r == nil {
		return nil
	}

	proposed, err := semver.NewVersion(r.Ver)
	if err != nil {
		return errors.New("the cluster version is malformed")
	}

	// A member that starts with any other cluster version finds no capabilities for it, and refuses
	// all clients.
	release := semver.Version{Major: proposed.Major, Minor: proposed.Minor}
	if r.Ver != release.String() || release.LessThan(*semver.New(version.MinClusterVersion)) {
		return errors.New("the cluster version is not that of a release of etcd")
	}

	// The proposer may have asked for this member's version before this member was downgraded.
	own := semver.New(version.Version)
	if (semver.Version{Major: own.Major, Minor: own.Minor}).LessThan(release) {
		return blameless("the cluster version %s is newer than this member, which runs %s", release, own)
	}
	return nil
}

func checkDowngrade(r *pb.InternalRaftRequest) error {
	if r.DowngradeInfoSet.GetEnabled() && !isVersion(r.DowngradeInfoSet.GetVer()) {
		return errors.New("the target version of the downgrade is malformed")
	}

	// etcd parses this version when it searches the WAL for the oldest release that can read it.
	if r.DowngradeVersionTest != nil && !isVersion(r.DowngradeVersionTest.GetVer()) {
		return errors.New("the version of the downgrade test is malformed")
	}
	return nil
}

func isVersion(s string) bool {
	_, err := semver.NewVersion(s)
	return err == nil
}

func (v Validator) checkAttributes(r *membershippb.ClusterMemberAttrSetRequest) error {
	if r == nil {
		return nil
	}
	if r.MemberAttributes == nil {
		return errors.New("the request to set a member's attributes has none")
	}

	// A leader contacts a new member only after it has applied the addition, so the member's request
	// hardly arrives earlier. If it does, the member repeats it.
	if id := types.ID(r.Member_ID); !v.IsKnown(id) {
		return blameless("the request sets the attributes of member %s, which this member does not know", id)
	}
	return nil
}

func checkMemberChange(data []byte) error {
	var cc raftpb.ConfChange
	if err := proto.Unmarshal(data, &cc); err != nil {
		return fmt.Errorf("the entry is no member change: %w", err)
	}

	switch cc.GetType() {
	case raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode:
		return checkAddition(&cc)
	case raftpb.ConfChangeUpdateNode:
		var member membership.Member
		if json.Unmarshal(cc.Context, &member) != nil {
			return errMalformedContext
		}
		return cmp.Or(checkID(&cc, &member), checkURLs(&member))
	case raftpb.ConfChangeRemoveNode:
		return nil // guard.Node refuses to remove the last voter, because only it knows the voters.
	}
	return fmt.Errorf("the member change has the unknown type %d", cc.GetType())
}

var errMalformedContext = errors.New("the context of the member change does not describe a member")

// checkAddition checks a change that adds a member or promotes a learner.
func checkAddition(cc *raftpb.ConfChange) error {
	var change membership.ConfigChangeContext
	if json.Unmarshal(cc.Context, &change) != nil {
		return errMalformedContext
	}
	if err := checkID(cc, &change.Member); err != nil {
		return err
	}

	// If raft and etcd disagreed on who is a learner, a promotion could demote raft's last voter.
	addsLearner := cc.GetType() == raftpb.ConfChangeAddLearnerNode
	if addsLearner != change.IsLearner || (addsLearner && change.IsPromote) {
		return errors.New("the type of the member change contradicts its context")
	}
	if change.IsPromote {
		return nil
	}

	if id := cc.GetNodeId(); id == raft.None || raft.IsLocalMsgTarget(id) {
		return fmt.Errorf("the member change adds the ID %x, which raft reserves", id)
	}
	return checkURLs(&change.Member)
}

func checkID(cc *raftpb.ConfChange, member *membership.Member) error {
	if id := types.ID(cc.GetNodeId()); id != member.ID {
		return fmt.Errorf("the member change is for member %s, but its context describes member %s", id, member.ID)
	}
	return nil
}

func checkURLs(member *membership.Member) error {
	if _, err := types.NewURLs(member.PeerURLs); err != nil {
		return blameless("the member change gives member %s no peer URL or an invalid one", member.ID)
	}
	return nil
}

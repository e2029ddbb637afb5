package proposal

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// refusalPrefix begins the message of every error that refuses a client's request.
const refusalPrefix = "etcdserver: invalid request: "

// CheckRequest returns an error for the client if etcd is known to panic on r. It looks at nothing but
// r, takes O(n log n) time for n operations, and allocates no memory for ordinary requests.
func CheckRequest(r *pb.InternalRaftRequest) error { return refusal(checkContent(r)) }

// CheckMemberChange is like [CheckRequest] for an encoded member change.
func CheckMemberChange(data []byte) error { return refusal(checkMemberChange(data)) }

func refusal(reason error) error {
	if reason == nil {
		return nil
	}
	return errors.New(refusalPrefix + reason.Error())
}

// RestoreCode gives the result of a gRPC call the code InvalidArgument if it stems from [CheckRequest] or
// [CheckMemberChange], and returns any other result unchanged. etcd's services keep only the message of
// an error that they do not know.
func RestoreCode(err error) error {
	if message := status.Convert(err).Message(); strings.HasPrefix(message, refusalPrefix) {
		return status.Error(codes.InvalidArgument, message)
	}
	return err
}

// checkContent checks the operations that clients can request. The error is blameless if etcd's API lets
// the request pass, because a stock member then forwards it.
func checkContent(r *pb.InternalRaftRequest) error {
	return cmp.Or(
		checkRange(r.Range),
		checkTxn(r.Txn),
		checkName(r.AuthUserAdd.GetName()),
		checkName(r.AuthRoleAdd.GetName()),
		checkPermission(r.AuthRoleGrantPermission.GetPerm()),
		checkAlarm(r.Alarm),
	)
}

func checkRange(r *pb.RangeRequest) error {
	if !isDefined(r.GetSortTarget(), pb.RangeRequest_SortTarget_name) {
		return fmt.Errorf("a range has the unknown sort target %d", r.GetSortTarget())
	}
	if !isDefined(r.GetSortOrder(), pb.RangeRequest_SortOrder_name) {
		return fmt.Errorf("a range has the unknown sort order %d", r.GetSortOrder())
	}
	return nil
}

func checkName(name string) error {
	if len(name) > bbolt.MaxKeySize {
		return blameless("the name of a user or role has %d bytes, but the database allows %d",
			len(name), bbolt.MaxKeySize)
	}
	return nil
}

func checkPermission(p *authpb.Permission) error {
	if !isDefined(p.GetPermType(), authpb.Permission_Type_name) {
		return blameless("the permission has the unknown type %d", p.GetPermType())
	}
	return nil
}

func checkAlarm(r *pb.AlarmRequest) error {
	if !isDefined(r.GetAction(), pb.AlarmRequest_AlarmAction_name) {
		return blameless("the alarm request has the unknown action %d", r.GetAction())
	}

	// Stock etcd may have raised an alarm of any type. The cluster fails its health checks until that
	// alarm is disarmed.
	disarms := r.GetAction() == pb.AlarmRequest_DEACTIVATE
	if !disarms && !isDefined(r.GetAlarm(), pb.AlarmType_name) {
		return blameless("the alarm has the unknown type %d", r.GetAlarm())
	}
	return nil
}

// isDefined reports whether value belongs to the enumeration with the given names.
func isDefined[E ~int32](value E, names map[int32]string) bool {
	return value == 0 || names[int32(value)] != "" // Every enumeration defines zero.
}

package site

import (
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestTermOfLeaderDoesNotDependOnWhoCompletesTheMajority(t *testing.T) {
	status := func(member, leader, term uint64) *etcdserverpb.StatusResponse {
		header := &etcdserverpb.ResponseHeader{MemberId: member}
		return &etcdserverpb.StatusResponse{Header: header, Leader: leader, RaftTerm: term}
	}
	current, catchingUp := status(2, 2, 3), status(1, 2, 2)

	for _, order := range [][2]*etcdserverpb.StatusResponse{{current, catchingUp}, {catchingUp, current}} {
		r := reports{}
		r.add(status(3, 0, 9)) // This member has no leader.
		r.add(order[0])
		if agreeing, term := r.add(order[1]); agreeing != 2 || term != 3 {
			t.Errorf("after member %d, %d members agree on the term %d, want 2 and 3", order[1].Header.MemberId, agreeing, term)
		}
	}
}

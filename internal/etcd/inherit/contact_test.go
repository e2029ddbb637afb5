package inherit

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestResponseThatPrecededTheCampaignKeepsItsContact(t *testing.T) {
	response := func(term uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), To: new(uint64(1)), Term: &term, Index: new(uint64(9))}
	}

	var f following
	f.answered(response(5))
	c := f.campaigned()

	f.answered(response(5))
	if f.contactWith(5) != c {
		t.Error("a response from the previous term has removed the contact")
	}

	f.answered(response(6))
	if f.contactWith(5) != nil || f.contactWith(6) != nil {
		t.Error("the contact has outlasted a response to a later leader")
	}
}

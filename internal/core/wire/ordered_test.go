package wire

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestParseOrderedRejectsMalformedMessages(t *testing.T) {
	heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(3))}
	good := AppendOrdered(nil, heartbeat, ProposalHeader{})
	if a, err := ParseOrdered(1, good); err != nil || a.Header.To != 2 {
		t.Fatalf("ParseOrdered() = %+v, %v, want a message to member 2", a, err)
	}
	bad := [][]byte{
		{0},
		{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01},
		AppendOrdered(nil, heartbeat, ProposalHeader{Number: 1}),
	}
	for i := range good {
		bad = append(bad, good[:i])
	}
	for _, b := range bad {
		if _, err := ParseOrdered(1, b); err == nil || RefuseReasonOf(err) != RefusedOrder {
			t.Errorf("ParseOrdered(%x) returned %v, want an error with reason RefusedOrder", b, err)
		}
	}
	if _, err := ParseOrdered(3, good); err == nil {
		t.Error("ParseOrdered accepted a message that member 3 sent in the name of member 1")
	}
}

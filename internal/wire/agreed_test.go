package wire

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// TestParseAgreed: bytes that no member sends are refused, whatever they are.
func TestParseAgreed(t *testing.T) {
	good := AppendAgreed(nil, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(3))}, true)
	if a, err := ParseAgreed(1, good); err != nil || !a.Copy || a.Header.To != 2 {
		t.Fatalf("%+v, %v", a, err)
	}
	for i := range good {
		if _, err := ParseAgreed(1, good[:i]); err == nil || RefuseReasonOf(err) != RefusedOrder {
			t.Errorf("the first %d bytes: %v", i, err)
		}
	}
	for _, bad := range [][]byte{{3, 0}, {agreedCopy, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01}} {
		if _, err := ParseAgreed(1, bad); err == nil {
			t.Errorf("%x is taken", bad)
		}
	}
}

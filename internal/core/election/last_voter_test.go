package election

import (
	"testing"

	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// The test tries every change of up to three parts.
func TestRemovesLastVoterAgreesWithRaft(t *testing.T) {
	var parts []*raftpb.ConfChangeSingle
	for typ := range raftpb.ConfChangeType_name {
		for id := range uint64(4) {
			parts = append(parts, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeType(typ).Enum(), NodeId: &id})
		}
	}

	changes := [][]*raftpb.ConfChangeSingle{nil}
	for _, a := range parts {
		changes = append(changes, []*raftpb.ConfChangeSingle{a})
		for _, b := range parts {
			changes = append(changes, []*raftpb.ConfChangeSingle{a, b})
			for _, c := range parts {
				changes = append(changes, []*raftpb.ConfChangeSingle{a, b, c})
			}
		}
	}

	for _, conf := range []*raftpb.ConfState{{Voters: []uint64{1}, Learners: []uint64{2}}, {Voters: []uint64{1, 2}}} {
		changer := confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0)}
		var err error
		changer.Tracker.Config, changer.Tracker.Progress, err = confchange.Restore(changer, conf)
		if err != nil {
			t.Fatal(err)
		}

		for _, change := range changes {
			_, _, err := changer.EnterJoint(true, change...)
			if got := MembersOf(conf).RemovesLastVoter(change); got != (err != nil) {
				t.Fatalf("%v with %s: got %v, but raft's error is %v", conf, confchange.Describe(change...), got, err)
			}
		}
	}
}

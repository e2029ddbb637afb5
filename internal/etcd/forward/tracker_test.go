package forward

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

const electionTimeout = time.Second

// An event is something that a Tracker observes.
type event func(*Tracker)

func ready(leader, term uint64) event {
	return func(t *Tracker) {
		t.BeginReady(&raft.Ready{SoftState: &raft.SoftState{Lead: leader}, HardState: &raftpb.HardState{Term: &term}})
	}
}

func message(typ raftpb.MessageType, from, term uint64) event {
	return func(t *Tracker) {
		t.Hear(&raftpb.Message{Type: &typ, From: &from, Term: &term})
	}
}

func heartbeat(from, term uint64) event { return message(raftpb.MsgHeartbeat, from, term) }

func silence(*Tracker) { time.Sleep(electionTimeout) }

func TestTrackerKnowsLeaderBeforeRaftLoopPublishesIt(t *testing.T) {
	// Member 1 leads term 5 at first.
	for name, tc := range map[string]struct {
		events []event
		mixed  bool
		want   types.ID
	}{
		"a silent leader":           {events: []event{silence}, want: 1},
		"the vote is being synced":  {events: []event{ready(0, 6), heartbeat(2, 6)}, want: 2},
		"the same with stock":       {events: []event{ready(0, 6), heartbeat(2, 6)}, mixed: true, want: 2},
		"an entry is being synced":  {events: []event{message(raftpb.MsgApp, 2, 6)}, want: 2},
		"a candidate is no leader":  {events: []event{message(raftpb.MsgVote, 2, 6)}, want: 1},
		"the old leader resumes":    {events: []event{heartbeat(2, 6), heartbeat(1, 5)}, want: 2},
		"own campaign is stuck":     {events: []event{ready(0, 6), silence, heartbeat(1, 5)}, want: 1},
		"an unconfirmed old leader": {events: []event{ready(0, 6), heartbeat(1, 5)}, mixed: true, want: 0},
		"a later leader has failed": {events: []event{ready(0, 6), heartbeat(2, 9), silence, heartbeat(3, 6)}, want: 3},
		"nobody leads":              {events: []event{ready(0, 6), silence}, want: 0},
		"this member is elected":    {events: []event{ready(0, 6), ready(4, 6), heartbeat(1, 5)}, want: 4},
		"this member is deposed":    {events: []event{ready(4, 6), heartbeat(2, 7)}, want: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			tracker := NewTracker(electionTimeout, func() bool { return !tc.mixed })
			heartbeat(1, 5)(tracker)
			ready(1, 5)(tracker)

			for i, e := range tc.events {
				before := tracker.Leader()
				changed := tracker.LeaderChanged()
				e(tracker)

				announced := chans.IsClosed(changed)
				if after := tracker.Leader(); announced != (after != before && after != 0) {
					t.Errorf("%s: event %d changed the leader from %v to %v, announced = %v", name, i, before, after, announced)
				}
			}
			if got := tracker.Leader(); got != tc.want {
				t.Errorf("%s: Leader() = %v, want %v", name, got, tc.want)
			}
		})
	}
}

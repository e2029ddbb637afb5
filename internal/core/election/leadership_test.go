package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// campaignWithGrace returns a cluster of five whose leader has crashed. Member 2 has just become a
// candidate, but its vote requests do not arrive.
func campaignWithGrace(t *testing.T, grace time.Duration) *testCluster {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	for _, a := range b.arbiters {
		a.cfg.CampaignGrace = grace
	}

	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject == nil {
		t.Fatal("member 2 was not told to campaign")
	}
	b.arbiters[1].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgVote, 2, 3, 6)})
	b.exchange()

	clear(b.out)
	return b
}

func TestCandidateThatIsHeardGetsCampaignGraceToWin(t *testing.T) {
	for _, grace := range []time.Duration{0, 300 * ms} {
		b := campaignWithGrace(t, grace)
		limit := campaignTimeouts*b.arbiters[2].cfg.AttemptTimeout + grace

		b.advance(limit - ms)
		if b.has(2, EventSuspected) {
			t.Errorf("grace %v: got %+v before %v", grace, b.event(2, EventSuspected), limit)
		}

		b.advance(ms)
		if e := b.event(2, EventSuspected); e.Member != 2 || e.Reason != "campaign" {
			t.Errorf("grace %v: got %+v after %v, want a suspicion of the campaign of member 2", grace, e, limit)
		}
	}
}

func TestCandidateThatFallsSilentGetsNoCampaignGrace(t *testing.T) {
	b := campaignWithGrace(t, time.Second)
	b.down[1] = true
	b.advance(100 * ms)

	if e := b.event(2, EventSuspected); e.Member != 2 || !e.IsSilence() {
		t.Errorf("got %+v, want a suspicion of member 2 for its silence", e)
	}
	if b.out[2].Inject == nil {
		t.Error("member 3 was not told to campaign")
	}
}

func TestOnlySuspicionOfSilentOrDisconnectedMemberIsSilence(t *testing.T) {
	for kind, reasons := range explanations {
		for reason := range reasons {
			e := Event{Kind: kind, Reason: reason}
			want := kind == EventSuspected && (reason == "silence" || reason == "closed")
			if got := e.IsSilence(); got != want {
				t.Errorf("IsSilence() = %v for the event %v with the reason %q", got, kind, reason)
			}
		}
	}

	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	if e := b.event(1, EventSuspected); !e.IsSilence() {
		t.Errorf("IsSilence() = false for %+v, which follows a crash of the leader", e)
	}
}

package barrier

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const ms = time.Millisecond

// watcher is member 1's detector in a group of n. heardBy says whom others hear.
type watcher struct {
	*Detector
	t     *testing.T
	now   time.Duration
	hears func(member, id fabric.MemberID) bool // as their rows say
}

func newWatcher(t *testing.T, n int, cfg DetectorConfig) *watcher {
	members := Config{Epoch: 1}
	for i := range n {
		members.Voters = append(members.Voters, fabric.MemberID(i+1))
	}
	d, err := NewDetector(cfg, 1, members, 0)
	if err != nil {
		t.Fatal(err)
	}
	return &watcher{d, t, 0, func(_, _ fabric.MemberID) bool { return false }}
}

// heartbeats lets time pass, in steps of one beat, in which those members are heard.
func (w *watcher) heartbeats(length, beat time.Duration, ids ...fabric.MemberID) {
	for end := w.now + length; w.now < end; {
		w.now += beat
		for _, id := range ids {
			w.Heard(w.now, id, true)
			w.SetHeartbeat(id, beat)
		}
		w.Advance(w.now)
	}
}

func (w *watcher) wantSuspects(want ...fabric.MemberID) {
	w.t.Helper()
	if got := w.Suspects(w.hears); !slices.Equal(got, want) {
		w.t.Errorf("at %v: suspects %v, want %v", w.now, got, want)
	}
}

// TestDetectorSuspectsSilentMember: a member that is silent for longer than suspect-after is suspected, and not before.
// A sign of life ends that.
func TestDetectorSuspectsSilentMember(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.wantSuspects() // nobody has been heard yet
	w.heartbeats(100*ms, 10*ms, 2, 3)
	w.wantSuspects()
	w.heartbeats(50*ms, 10*ms, 2)
	w.wantSuspects()
	w.heartbeats(20*ms, 10*ms, 2)
	w.wantSuspects(3)
	w.heartbeats(10*ms, 10*ms, 2, 3)
	w.wantSuspects()
	if falsely, _ := w.Counts(); falsely != 1 {
		t.Errorf("%d false suspicions, want 1", falsely)
	}
	if got := w.SuspectAfter(3); got < 120*ms {
		t.Errorf("suspect-after is %v after a false suspicion, want it at least doubled", got)
	}
	if got := w.SuspectAfter(2); got != 60*ms {
		t.Errorf("suspect-after of another one is %v", got)
	}
}

// TestDetectorSuspectsMemberThatNeverResponded: a member that was never heard is suspected after MaxSuspectAfter.
func TestDetectorSuspectsMemberThatNeverResponded(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(990*ms, 10*ms, 2)
	w.wantSuspects()
	w.heartbeats(20*ms, 10*ms, 2)
	w.wantSuspects(3)
}

// TestDetectorWaitsForThreeMissedHeartbeats: a member that announces rare beats is suspected after three of them.
func TestDetectorWaitsForThreeMissedHeartbeats(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(time.Second, 100*ms, 2, 3)
	for range 28 {
		w.heartbeats(10*ms, 10*ms, 2)
	}
	w.wantSuspects()
	w.heartbeats(30*ms, 10*ms, 2)
	w.wantSuspects(3)
}

// TestDetectorAdaptsTimeoutToObservedDelays: suspect-after grows if signs of life come late now and then.
func TestDetectorAdaptsTimeoutToObservedDelays(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	for range 200 {
		w.heartbeats(190*ms, 10*ms, 2, 3)
		w.heartbeats(30*ms, 10*ms, 2) // 3 stutters
	}
	if got := w.SuspectAfter(3); got < 150*ms || got > time.Second {
		t.Errorf("suspect-after is %v where 20 to 30 ms are usual", got)
	}
	if got := w.SuspectAfter(2); got > 100*ms {
		t.Errorf("suspect-after is %v where nothing is late", got)
	}
}

// TestDetectorSuspectsNobodyAfterLocalStall: if the loop ran late by more than half of suspect-after, timers start again and
// nobody is suspected.
func TestDetectorSuspectsNobodyAfterLocalStall(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	w.now += 500 * ms
	w.Advance(w.now)
	w.wantSuspects()
	if _, late := w.Counts(); late != 1 {
		t.Errorf("the loop was late %d times, want 1", late)
	}
	w.heartbeats(70*ms, 10*ms, 2)
	w.wantSuspects(3)
}

// TestDetectorSuspectsItselfWithoutMajority: a member that hears no majority suspects itself, not the others.
func TestDetectorSuspectsItselfWithoutMajority(t *testing.T) {
	w := newWatcher(t, 5, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3, 4, 5)
	w.heartbeats(100*ms, 10*ms, 2, 3)
	w.wantSuspects(4, 5)
	w.heartbeats(100*ms, 10*ms, 2)
	w.wantSuspects(1)
	w.heartbeats(10*ms, 10*ms, 2, 5)
	w.wantSuspects(3, 4)
}

// TestDetectorSuspectsMemberWhoseLinkIsDown: when a port calls a member down it is suspected at once, whatever was under way. If
// others still hear it, it gets the time that relaying needs.
func TestDetectorSuspectsMemberWhoseLinkIsDown(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	w.Down(w.now, 3)
	w.wantSuspects(3)
	w.heartbeats(10*ms, 10*ms, 2, 3)
	w.wantSuspects(3)
	w.heartbeats(20*ms, 10*ms, 2, 3)
	w.wantSuspects()

	w.hears = func(_, id fabric.MemberID) bool { return id == 3 }
	w.Down(w.now, 3)
	w.wantSuspects()
	if hears := w.Hears(); slices.Contains(hears, 3) {
		t.Errorf("hears %v directly", hears)
	}
	w.heartbeats(30*ms, 10*ms, 2)
	w.wantSuspects()
	w.heartbeats(20*ms, 10*ms, 2)
	w.wantSuspects(3)
	w.Up(w.now, 3)
	w.wantSuspects()
}

// TestDetectorFollowsChainsOfIndirectLinks: who is down is heard by somebody that is down, too, and is heard itself. The answer does not
// depend on whom one begins with, nor on the last answer.
func TestDetectorFollowsChainsOfIndirectLinks(t *testing.T) {
	w := newWatcher(t, 5, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3, 4, 5)
	chain := map[[2]fabric.MemberID]bool{{2, 5}: true, {5, 3}: true, {3, 4}: true}
	w.hears = func(member, id fabric.MemberID) bool { return chain[[2]fabric.MemberID{member, id}] }
	for _, id := range []fabric.MemberID{3, 4, 5} {
		w.Down(w.now, id)
	}
	w.wantSuspects()
	delete(chain, [2]fabric.MemberID{5, 3}) // 3 and 4 may hear each other: that tells nothing
	chain[[2]fabric.MemberID{4, 3}] = true
	w.wantSuspects(3, 4)
}

// TestDetectorAcceptsRelayedHeartbeats: a member that is heard only through a relay is not suspected, but not heard
// directly either.
func TestDetectorAcceptsRelayedHeartbeats(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	for range 20 {
		w.heartbeats(10*ms, 10*ms, 2)
		w.Heard(w.now, 3, false)
	}
	w.wantSuspects()
	if hears := w.Hears(); !slices.Equal(hears, []fabric.MemberID{2}) {
		t.Errorf("hears %v", hears)
	}
}

// TestDetectorDoesNotSuspectMemberWithPendingInput: a member whose frame waits here to be processed is not silent.
func TestDetectorDoesNotSuspectMemberWithPendingInput(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	for range 20 {
		w.heartbeats(10*ms, 10*ms, 2)
		w.Pending(w.now, 3)
	}
	w.wantSuspects()
	if hears := w.Hears(); !slices.Equal(hears, []fabric.MemberID{2, 3}) {
		t.Errorf("hears %v", hears)
	}
	w.heartbeats(70*ms, 10*ms, 2)
	w.wantSuspects(3)
}

// TestPendingRelayedInputDoesNotImplyDirectLink: a frame that came through a relay and waits here says nothing of the direct
// link.
func TestPendingRelayedInputDoesNotImplyDirectLink(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	for range 20 {
		w.heartbeats(10*ms, 10*ms, 2)
		w.Heard(w.now, 3, false)
	}
	for range 20 {
		w.heartbeats(10*ms, 10*ms, 2)
		w.Pending(w.now, 3)
		w.wantSuspects()
		if hears := w.Hears(); !slices.Equal(hears, []fabric.MemberID{2}) {
			t.Fatalf("hears %v", hears)
		}
	}
}

// TestDetectorFollowsConfigurationChange: members of another configuration are watched from then on.
func TestDetectorFollowsConfigurationChange(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	w.SetMembers(w.now, Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 7}})
	w.heartbeats(100*ms, 10*ms, 2)
	w.wantSuspects() // 3 is not watched, 7 has time to start
	w.heartbeats(time.Second, 10*ms, 2)
	w.wantSuspects(7)
	if w.SuspectAfter(3) != 0 || w.SuspectAfter(2) != 60*ms {
		t.Errorf("suspect-after of a stranger is %v, of a member %v", w.SuspectAfter(3), w.SuspectAfter(2))
	}
}

func TestDetectorConfigReportsAllErrors(t *testing.T) {
	err := DetectorConfig{SuspectAfter: -1, MaxSuspectAfter: -2, RelayWait: -1, Grace: -1}.Validate()
	for _, want := range []string{"SuspectAfter is", "MaxSuspectAfter is", "RelayWait", "Grace", "below"} {
		if !errors.Is(err, ErrDetector) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in: %v", want, err)
		}
	}
	if _, err := NewDetector(DetectorConfig{Grace: -1}, 1, Config{}, 0); err == nil {
		t.Error("bad settings are taken")
	}
}

// TestLocalStallDoesNotRestoreBrokenLink: after a loop stood still nobody is suspected, but members that were not
// heard directly before still are not.
func TestLocalStallDoesNotRestoreBrokenLink(t *testing.T) {
	w := newWatcher(t, 3, DetectorConfig{})
	w.heartbeats(100*ms, 10*ms, 2, 3)
	for range 20 { // the link with 2 is cut, others pass on what it says
		w.now += 10 * ms
		w.Heard(w.now, 2, false)
		w.Heard(w.now, 3, true)
		w.Advance(w.now)
	}
	if got := w.Hears(); !slices.Equal(got, []fabric.MemberID{3}) {
		t.Fatalf("hears %v, want 3 alone", got)
	}
	w.now += time.Second
	w.Advance(w.now)
	if got := w.Hears(); !slices.Equal(got, []fabric.MemberID{3}) {
		t.Errorf("hears %v after it stood still, want 3 alone", got)
	}
}

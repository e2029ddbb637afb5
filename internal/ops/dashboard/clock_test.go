package dashboard

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

func TestViewTakesAgesFromTheMembersClock(t *testing.T) {
	for _, skew := range []time.Duration{-3 * time.Hour, 3 * time.Hour} {
		s := newFixture()
		s.now = time.Now()
		s.Model = NewModel(s.now)
		sent := *s.state(1)
		sent.Now = time.Now().Add(skew)
		sent.Started = sent.Now.Add(-10 * time.Hour)
		text, err := json.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}

		// Each poll measures another skew, and each new watch repeats the events.
		at := sent.Now.Add(-time.Hour)
		elected := &status.ElectionEvent{Kind: election.EventElected.String(), Term: 2, Duration: 1}
		for range 2 {
			*s.state(1), err = adminclient.DecodeState(&adminpb.StateResponse{MemberJson: string(text)})
			if err != nil {
				t.Fatal(err)
			}
			s.runFor(minPollInterval)

			w := new(electionTracker)
			s.event(w, &status.Event{Time: at, Member: memberID(1), Bypass: new(status.BypassEvent)})
			s.event(w, &status.Event{Time: at, Member: memberID(1), Peer: memberID(0), Election: elected})
		}

		v := s.currentView()
		if len(v.Notes) != 1 || len(v.Elections) != 1 {
			t.Fatalf("skew %v: got notes %+v and elections %+v, want one of each", skew, v.Notes, v.Elections)
		}
		checkAge := func(what string, at int64, want time.Duration) {
			age := time.Duration(v.Now-at) * time.Millisecond
			if age.Round(time.Hour) != want {
				t.Errorf("skew %v: the %s was %v ago, want %v", skew, what, age, want)
			}
		}
		checkAge("start", v.Members[1].Started, 10*time.Hour)
		checkAge("note", v.Notes[0].From, time.Hour)
		checkAge("election", v.Elections[0].At, time.Hour)
	}
}

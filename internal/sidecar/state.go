package sidecar

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/raftdv/dv/fabric"
)

// StatePath is where an observer serves its [State], as JSON.
const StatePath = "/debug/raftdv/sidecar"

// State is what an observer knows. Ids are hexadecimal, and empty while it does not know them.
type State struct {
	Name    string `json:"name"`
	Member  string `json:"member,omitempty"`
	Cluster string `json:"cluster,omitempty"`
	// Term and Leader are those of the member's last answer.
	Term   uint64 `json:"term"`
	Leader string `json:"leader,omitempty"`
	// Ready: it would take part in replacing a lost leader now.
	Ready       bool   `json:"ready"`
	WhyNotReady string `json:"why_not_ready,omitempty"`
	DryRun      bool   `json:"dry_run"`
	// Standby reports that the observer is not ready because the member has fast elections of its own.
	Standby bool `json:"standby"`
	// Heard and NotHeard are the other members, by whether reports of their observers arrive.
	Heard       []string `json:"heard"`
	NotHeard    []string `json:"not_heard"`
	SeesDisk    bool     `json:"sees_disk"`
	WhyNotDisk  string   `json:"why_not_disk,omitempty"`
	LeadersLost uint64   `json:"leaders_lost"`
	Posts       Posts    `json:"posts"`
}

// Posts counts the times that a majority wanted the member to campaign, by what came of it.
type Posts struct {
	Sent     uint64 `json:"sent"`
	DryRun   uint64 `json:"dry_run"`
	Needless uint64 `json:"needless"`
	Failed   uint64 `json:"failed"`
}

// note changes what the runner keeps of its state.
func (r *runner) note(change func(*State)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.noted)
}

func (r *runner) state() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.noted
	s.Name, s.DryRun, s.Heard, s.NotHeard = r.Settings.get("name"), r.DryRun, []string{}, []string{}
	if r.o != nil {
		r.o.describe(r.now(), &s)
	}
	return s
}

func (o *observer) describe(now time.Duration, s *State) {
	s.Member, s.Cluster, s.Term = o.self.String(), strconv.FormatUint(o.cluster, 16), o.status.term
	if o.status.leader != 0 {
		s.Leader = o.status.leader.String()
	}
	s.WhyNotReady = o.whyNotReady(now)
	s.Ready, s.Standby = s.WhyNotReady == "", o.aside
	for _, id := range slices.Sorted(maps.Keys(o.peers)) {
		if o.hears(now, id) {
			s.Heard = append(s.Heard, id.String())
		} else {
			s.NotHeard = append(s.NotHeard, id.String())
		}
	}
}

func (o *observer) hears(now time.Duration, id fabric.MemberID) bool {
	p := o.peers[id]
	return p != nil && p.at != 0 && now < p.at+reportFor
}

// whyNotReady is for people, and decides nothing. An observer that is cut off is willing, and of no use.
func (o *observer) whyNotReady(now time.Duration) string {
	heard := 0
	for _, id := range o.voters {
		if id == o.self || o.hears(now, id) {
			heard++
		}
	}
	why := o.whyIdle(now)
	if why == "" && heard <= len(o.voters)/2 {
		return "it hears too few other observers"
	}
	return why
}

func (r *runner) serveState(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(r.state())
}

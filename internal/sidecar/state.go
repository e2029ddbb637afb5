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
	Ready          bool   `json:"ready"`
	NotReadyReason string `json:"not_ready_reason,omitempty"`
	DryRun         bool   `json:"dry_run"`
	// Standby reports that the observer is not ready because the member has fast elections of its own.
	Standby bool `json:"standby"`
	// Reachable and NotHeard are the other members, by whether reports of their observers arrive.
	Reachable           []string         `json:"reachable"`
	Unreachable         []string         `json:"unreachable"`
	DiskMonitoring      bool             `json:"disk_monitoring"`
	DiskMonitoringError string           `json:"disk_monitoring_error,omitempty"`
	LeadersLost         uint64           `json:"leaders_lost"`
	CampaignRequests    CampaignRequests `json:"campaign_requests"`
}

// CampaignRequests counts the times that a majority wanted the member to campaign, by what came of it.
type CampaignRequests struct {
	Sent        uint64 `json:"sent"`
	DryRun      uint64 `json:"dry_run"`
	Unnecessary uint64 `json:"unnecessary"`
	Failed      uint64 `json:"failed"`
}

// updateState changes what the runner keeps of its state.
func (r *runner) updateState(change func(*State)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.partialState)
}

func (r *runner) state() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.partialState
	s.Name, s.DryRun, s.Reachable, s.Unreachable = r.Settings.get("name"), r.DryRun, []string{}, []string{}
	if r.core != nil {
		r.core.describe(r.now(), &s)
	}
	return s
}

func (o *core) describe(now time.Duration, s *State) {
	s.Member, s.Cluster, s.Term = o.self.String(), strconv.FormatUint(o.cluster, 16), o.status.term
	if o.status.leader != 0 {
		s.Leader = o.status.leader.String()
	}
	s.NotReadyReason = o.whyNotReady(now)
	s.Ready, s.Standby = s.NotReadyReason == "", o.standby
	for _, id := range slices.Sorted(maps.Keys(o.peers)) {
		if o.isReachable(now, id) {
			s.Reachable = append(s.Reachable, id.String())
		} else {
			s.Unreachable = append(s.Unreachable, id.String())
		}
	}
}

func (o *core) isReachable(now time.Duration, id fabric.MemberID) bool {
	p := o.peers[id]
	return p != nil && p.at != 0 && now < p.at+reportTTL
}

// whyNotReady is for people, and decides nothing. An observer that is cut off is willing, and of no use.
func (o *core) whyNotReady(now time.Duration) string {
	heard := 0
	for _, id := range o.voters {
		if id == o.self || o.isReachable(now, id) {
			heard++
		}
	}
	why := o.abstainReason(now)
	if why == "" && heard <= len(o.voters)/2 {
		return "it hears too few other observers"
	}
	return why
}

func (r *runner) serveState(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(r.state())
}

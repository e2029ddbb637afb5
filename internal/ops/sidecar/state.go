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

// StatePath is the HTTP path at which a sidecar serves its [State] as JSON.
const StatePath = "/debug/raftdv/sidecar"

// State is a snapshot of a sidecar's state. IDs are hexadecimal, and empty while unknown.
type State struct {
	Name    string `json:"name"`
	Member  string `json:"member,omitempty"`
	Cluster string `json:"cluster,omitempty"`
	// Term and Leader are from the member's last status.
	Term   uint64 `json:"term"`
	Leader string `json:"leader,omitempty"`
	// Ready is true if the sidecar would take part in replacing a failed leader.
	Ready          bool   `json:"ready"`
	NotReadyReason string `json:"not_ready_reason,omitempty"`
	DryRun         bool   `json:"dry_run"`
	// Standby is true if the sidecar is not ready because the member runs fast elections itself.
	Standby bool `json:"standby"`
	// Reachable lists the other members whose sidecars' reports are being received, and Unreachable
	// lists the rest.
	Reachable           []string         `json:"reachable"`
	Unreachable         []string         `json:"unreachable"`
	DiskMonitoring      bool             `json:"disk_monitoring"`
	DiskMonitoringError string           `json:"disk_monitoring_error,omitempty"`
	LeadersLost         uint64           `json:"leaders_lost"`
	CampaignRequests    CampaignRequests `json:"campaign_requests"`
}

// CampaignRequests counts, by result, how often a majority selected the member to campaign.
type CampaignRequests struct {
	Sent        uint64 `json:"sent"`
	DryRun      uint64 `json:"dry_run"`
	Unnecessary uint64 `json:"unnecessary"`
	Failed      uint64 `json:"failed"`
}

// updateState modifies the runner's part of the state under its lock.
func (r *runner) updateState(change func(*State)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.partialState)
}

func (r *runner) state() State {
	r.mu.Lock()
	defer r.mu.Unlock()

	s := r.partialState
	s.Name = r.Settings.get("name")
	s.DryRun = r.DryRun

	// Empty lists must appear as [] in JSON, not as null.
	s.Reachable = []string{}
	s.Unreachable = []string{}

	if r.core != nil {
		r.core.describe(r.now(), &s)
	}
	return s
}

func (o *core) describe(now time.Duration, s *State) {
	s.Member = o.self.String()
	s.Cluster = strconv.FormatUint(o.cluster, 16)
	s.Term = o.status.term
	if o.status.leader != 0 {
		s.Leader = o.status.leader.String()
	}

	s.NotReadyReason = o.whyNotReady(now)
	s.Ready = s.NotReadyReason == ""
	s.Standby = o.standby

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

// whyNotReady explains to operators why the sidecar cannot take part in a failover. It adds one
// case to abstainReason: the sidecar cannot reach a majority. The result is only displayed and
// affects no decision.
func (o *core) whyNotReady(now time.Duration) string {
	heard := 0
	for _, id := range o.voters {
		if id == o.self || o.isReachable(now, id) {
			heard++
		}
	}

	why := o.abstainReason(now)
	if why == "" && heard <= len(o.voters)/2 {
		return "too few other sidecars are reachable"
	}
	return why
}

func (r *runner) serveState(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(r.state())
}

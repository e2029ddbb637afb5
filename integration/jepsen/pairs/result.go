package pairs

import (
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

// The files in a run's directory, next to the logs and the metrics.
const (
	specFile    = "run.json"
	resultFile  = "result.json"
	historyFile = "history.jsonl"
)

// A runSpec tells the child process what to run.
type runSpec struct {
	Cell
	// Binary is the path of the server under test, and Stock is that of stock etcd.
	Binary string `json:"binary"`
	Stock  string `json:"stock"`
	Seed   uint64 `json:"seed"`
	// Flags holds the flags of Binary. A stock voter gets those that are not --dv-* flags.
	Flags jepsen.Flags `json:"flags,omitempty"`
	// Roaming gives every application all endpoints, and PeerTLS gives every member a certificate. Both
	// follow from the flags of etcd-dv, and are the same for stock etcd.
	Roaming bool `json:"roaming,omitempty"`
	PeerTLS bool `json:"peer_tls,omitempty"`
}

// A Result holds the figures of one run.
type Result struct {
	// Problems lists what went wrong with the run itself, such as a fault that had no effect.
	Problems []string          `json:"problems,omitempty"`
	Checkers []workload.Result `json:"checkers"`
	Clients  []ClientResult    `json:"clients"`
	// Load counts the requests that make up an overload.
	Load    load.Requests    `json:"load,omitzero"`
	Changes []nemesis.Change `json:"member_changes,omitempty"`
	// Terms is the number of terms that began during the run.
	Terms int `json:"terms"`
}

// A ClientResult holds what one client has experienced.
type ClientResult struct {
	Name      string        `json:"name"`
	Sessions  int           `json:"sessions"`
	Lost      int           `json:"lost"`
	FirstLoss time.Time     `json:"first_loss,omitzero"`
	Requests  load.Requests `json:"requests"`
	// FirstFailure is when the first request that failed was sent.
	FirstFailure  time.Time `json:"first_failure,omitzero"`
	SlowestMillis int64     `json:"slowest_ms"`
}

// A count says how many sessions or requests out of a total were lost or have failed.
type count struct{ bad, total int }

func (r *Result) sessions() (n count) {
	for _, c := range r.Clients {
		n.bad += c.Lost
		n.total += c.Sessions
	}
	return n
}

func (r *Result) requests() (n count) {
	for _, c := range r.Clients {
		n.bad += c.Requests.Failed
		n.total += c.Requests.Sent
	}
	return n
}

func (r *Result) load() count { return count{bad: r.Load.Failed, total: r.Load.Sent} }

func (r *Result) changes() count {
	n := count{total: len(r.Changes)}
	for _, c := range r.Changes {
		if c.Error != "" {
			n.bad++
		}
	}
	return n
}

// violations describes the first anomaly that each checker has found.
func (r *Result) violations() (all []string) {
	for _, c := range r.Checkers {
		if len(c.Anomalies) > 0 {
			all = append(all, c.Checker+": "+c.Anomalies[0].Description)
		}
	}
	return all
}

// doubts lists the reasons why the run cannot count as a pass, apart from violations.
func (r *Result) doubts() []string {
	all := slices.Clone(r.Problems)
	for _, c := range r.Checkers {
		if c.Verdict == workload.Unknown {
			all = append(all, c.Checker+": "+c.UnknownReason)
		}
	}
	return all
}

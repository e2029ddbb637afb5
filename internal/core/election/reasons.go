package election

import (
	"maps"
	"slices"
)

// These are the values of Event.Reason, which also appear in the status and in metrics. [Explain] says what each
// means for a kind of event.
const (
	ReasonBackingOff      = "backing off"
	ReasonCampaign        = "campaign"
	ReasonCampaigns       = "campaigns"
	ReasonClosed          = "closed"
	ReasonDeaf            = "deaf"
	ReasonDenied          = "denied"
	ReasonDisruptive      = "disruptive"
	ReasonElection        = "election"
	ReasonLate            = "late"
	ReasonLeader          = "leader"
	ReasonLeads           = "leads"
	ReasonLearner         = "learner"
	ReasonLost            = "lost"
	ReasonMajorityUnknown = "majority unknown"
	ReasonNobody          = "nobody"
	ReasonOwnTerm         = "own term"
	ReasonPledged         = "pledged"
	ReasonPositionUnknown = "position unknown"
	ReasonRaisedTerm      = "raised term"
	ReasonRemoved         = "removed"
	ReasonRestarted       = "restarted"
	ReasonRollbackCheck   = "rollback check"
	ReasonRolledBack      = "rolled back"
	ReasonSilence         = "silence"
	ReasonSlowCampaign    = "slow campaign"
	ReasonSlowDisk        = "slow disk"
	ReasonStalled         = "stalled"
	ReasonTermTooFar      = "term too far"
	ReasonTerms           = "terms"
	ReasonTimeout         = "timeout"
	ReasonTransfers       = "transfers"
)

// explanations maps the reason codes of each kind of event to clauses for people to read.
var explanations = map[EventKind]map[string]string{
	EventSuspected: {
		ReasonSilence:  "it stopped responding",
		ReasonClosed:   "its connection closed",
		ReasonDeaf:     "it no longer receives this member's messages",
		ReasonStalled:  "it responds, but its raft makes no progress",
		ReasonNobody:   "no leader was known",
		ReasonCampaign: "its campaign cannot succeed",
		ReasonLost:     "has stopped leading or campaigning",
		ReasonRemoved:  "it is not a member of the cluster",
		ReasonDenied:   "it reported that it no longer leads or campaigns",
	},
	EventNominated: {
		ReasonOwnTerm:    "from its current term",
		ReasonRaisedTerm: "after raising its term to",
	},
	EventFailed: {
		ReasonClosed:    "it is unreachable or was removed",
		ReasonTimeout:   "it did not start its campaign in time",
		ReasonRestarted: "it restarted",
		ReasonCampaign:  "its campaign did not succeed",
	},
	EventHeldBack: {
		ReasonElection:   "a majority is still choosing the candidate",
		ReasonLeader:     "the current leader is healthy",
		ReasonDisruptive: "its previous campaign was too recent",
	},
	EventDisruptive: {
		ReasonCampaigns: "it campaigns too often, so its campaigns are ignored until it pauses",
		ReasonTerms:     "it has deposed healthy leaders too often, so it is left out for up to four minutes at a time",
		ReasonTransfers: "it asks for leadership transfers too often, and its requests are dropped",
	},
	EventAbstained: {
		ReasonPledged:         "it may have voted for a candidate that can still win",
		ReasonLate:            "it was paused or withdrew its support for a candidate a moment ago",
		ReasonLeads:           "it is the leader",
		ReasonLearner:         "it is not a voter",
		ReasonMajorityUnknown: "too few voters are able to choose a candidate",
		ReasonPositionUnknown: "it does not know yet where its log ends",
		ReasonRestarted:       "it has just started",
		ReasonBackingOff:      "it is leaving the election to raft's timers after a failed attempt",
		ReasonSlowCampaign:    "votes have been slow to arrive, so it is leaving the election to raft's timers",
		ReasonSlowDisk:        "its raft is waiting for a slow disk",
		ReasonTermTooFar:      "its term is too far behind the cluster's",
		ReasonRolledBack:      "its disk was rolled back",
		ReasonRollbackCheck:   "it is still checking whether its disk was rolled back",
	},
}

// Reasons returns the reasons that an event of the given kind can have, in alphabetical order.
func Reasons(kind EventKind) []string { return slices.Sorted(maps.Keys(explanations[kind])) }

// Explain returns a clause that explains the reason code of an event of the given kind, such as
// "its connection closed" for ReasonClosed. It returns an unknown code unchanged.
func Explain(kind EventKind, reason string) string {
	if text, ok := explanations[kind][reason]; ok {
		return text
	}
	return reason
}

package election

// explanations maps the reason codes of each kind of event to clauses for people to read.
var explanations = map[EventKind]map[string]string{
	EventSuspected: {
		"silence":  "it stopped responding",
		"closed":   "its connection closed",
		"deaf":     "it no longer receives this member's messages",
		"stalled":  "it responds, but its raft makes no progress",
		"nobody":   "no leader was known",
		"campaign": "its campaign cannot succeed",
		"lost":     "it is this member, which no longer leads or campaigns",
		"removed":  "it is not a member of the cluster",
		"denied":   "it reported that it no longer leads or campaigns",
	},
	EventNominated: {
		"own term":    "from its current term",
		"raised term": "after raising its term to",
	},
	EventFailed: {
		"closed":    "it is unreachable or was removed",
		"timeout":   "it did not start its campaign in time",
		"restarted": "it restarted",
		"campaign":  "its campaign did not succeed",
	},
	EventHeldBack: {
		"election":   "a majority is still choosing the candidate",
		"leader":     "the current leader is healthy",
		"disruptive": "its previous campaign was too recent",
	},
	EventDisruptive: {
		"campaigns": "it campaigns too often, so its campaigns are ignored until it pauses",
		"terms":     "it has deposed healthy leaders too often, so it is left out for up to four minutes at a time",
		"transfers": "it asks for leadership transfers too often, and its requests are dropped",
	},
	EventAbstained: {
		"pledged":          "it may have voted for a candidate that can still win",
		"late":             "it was paused or withdrew its support for a candidate a moment ago",
		"leads":            "it is the leader",
		"learner":          "it is not a voter",
		"majority unknown": "too few voters are able to choose a candidate",
		"position unknown": "it does not know yet where its log ends",
		"restarted":        "it has just started",
		"backing off":      "it is leaving the election to raft's timers after a failed attempt",
		"slow campaign":    "votes have been slow to arrive, so it is leaving the election to raft's timers",
		"slow disk":        "its raft is waiting for a slow disk",
		"term too far":     "its term is too far behind the cluster's",
		"rolled back":      "its disk was rolled back",
		"rollback check":   "it is still checking whether its disk was rolled back",
	},
}

// Explain returns a clause that explains the reason code of an event of the given kind, such as
// "its connection closed" for "closed". It returns an unknown code unchanged.
func Explain(kind EventKind, reason string) string {
	if text, ok := explanations[kind][reason]; ok {
		return text
	}
	return reason
}

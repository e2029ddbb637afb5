package storm

import "slices"

// A Transport is a combination of transport features and raft settings that an experiment can test.
// Each transport whose name starts with "dv-no-" disables one feature of dv, to measure that
// feature's effect.
type Transport struct {
	Name, About string
	// These fields enable coordinated elections, acknowledgments that are published in rows
	// instead of being sent as raft messages, retransmission of lost packets, and relaying through
	// other members.
	Arbiter, RowAcks, Retransmit, Relays bool
	// LAN divides the heartbeat interval and the election timeout by ten, as etcd's tuning guide
	// suggests for a local network.
	LAN bool
}

// Transports returns all transports.
func Transports() []Transport {
	return []Transport{
		{Name: "stock", About: "raft's own elections, with every message sent over a reliable connection", Retransmit: true},
		{Name: "stock-lan", About: "stock with a tenth of the heartbeat interval and election timeout, as etcd's tuning guide suggests for a local network", Retransmit: true, LAN: true},
		{Name: "dv", About: "acknowledged frames, acks in rows, the election arbiter and relays", Arbiter: true, RowAcks: true, Retransmit: true, Relays: true},
		{Name: "dv-no-arbiter", About: "dv with raft's own elections", RowAcks: true, Retransmit: true, Relays: true},
		{Name: "dv-no-retransmission", About: "dv without retransmission of lost packets", Arbiter: true, RowAcks: true, Relays: true},
		{Name: "dv-no-relays", About: "dv without relays, so members communicate over direct links only", Arbiter: true, RowAcks: true, Retransmit: true},
		{Name: "dv-no-row-acks", About: "dv with acks sent as ordinary raft messages", Arbiter: true, Retransmit: true, Relays: true},
	}
}

// TransportNames returns the names of all transports.
func TransportNames() (names []string) {
	for _, t := range Transports() {
		names = append(names, t.Name)
	}
	return names
}

// A Fault is a failure that an experiment can inject. Source cites the incident or paper that
// describes it.
type Fault struct {
	Name, About, Source string
	// MinMembers is the smallest cluster that the fault applies to.
	MinMembers int
}

// Faults returns all faults.
func Faults() []Fault {
	return []Fault{
		{"none", "nothing", "baseline for the other faults", 1},
		{"crash-leader", "the leader's machine crashes; if crashes is 2 or more, would-be leaders also crash, in a random election phase", "Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, USENIX ATC 2014, §9.3", 3},
		{"crash-at-suspicion", "the leader crashes, and so does the first member that suspects it", "the phases of an election, docs/research/elections.md", 3},
		{"crash-at-endorsement", "the leader crashes, and so does a nominee when it is endorsed", "the phases of an election, docs/research/elections.md", 3},
		{"crash-at-nomination", "the leader crashes, and so does a nominee when it learns of its nomination", "the phases of an election, docs/research/elections.md", 3},
		{"crash-at-campaign", "the leader crashes, and so does a nominee when it requests votes", "the phases of an election, docs/research/elections.md", 3},
		{"crash-at-victory", "the leader crashes, and so does a nominee when it wins", "the phases of an election, docs/research/elections.md", 3},
		{"simultaneous-start", "all members start at the same instant and tick in phase", "Ongaro, Consensus: Bridging Theory and Practice, 2014, §3.4 on split votes", 1},
		{"rejoin-higher-term", "a follower rejoins after three election timeouts of isolation; without PreVote its term has risen", "Ongaro 2014, §9.6 on PreVote", 3},
		{"flapping-after-isolation", "the leader is isolated, and then its links flap", "Cloudflare, A Byzantine failure in the real world, 2020-11-27", 3},
		{"simplex-leader", "the leader can send but cannot receive", "Alfatafta et al., Toward a Generic Fault Tolerance Technique for Partial Network Partitioning, OSDI 2020", 3},
		{"quorum-loss", "all links are cut except those of one follower", "Ng et al., Omni-Paxos, EuroSys 2023, §2", 3},
		{"constrained", "the only member that still reaches a majority has an outdated log", "Ng et al., Omni-Paxos, EuroSys 2023, §2", 3},
		{"chained", "the link between the leader and one follower is cut", "Ng et al., Omni-Paxos, EuroSys 2023, §2; Cloudflare 2020", 3},
		{"rotating-hub", "all links are cut except those of one member, which changes every second", "Ng et al., Omni-Paxos, EuroSys 2023, generalised", 3},
		{"slow-disk", "the leader's disk becomes a hundred times slower", "Gunawi et al., Fail-Slow at Scale, FAST 2018", 1},
		{"synchronised-timeouts", "the leader crashes while all members have equal election timeouts and tick in phase; later timeouts are random", "Ongaro 2014, §3.4 on randomized timeouts", 3},
		{"term-inflation", "one member campaigns repeatedly until it is the leader, bypassing PreVote and CheckQuorum", "etcd issues on disruptive servers; Ongaro 2014, §4.2.3", 3},
		{"rolling-restart", "members are restarted in turn, the leader last", "etcd's upgrade guides", 3},
		{"asymmetric-delay", "the delay of the leader's outgoing links grows tenfold, plus half a heartbeat interval", "Alfatafta et al., OSDI 2020, on partial degradation", 2},
	}
}

func transportOf(name string) Transport {
	all := Transports()
	return all[slices.IndexFunc(all, func(t Transport) bool { return t.Name == name })]
}

func faultOf(name string) Fault {
	all := Faults()
	return all[slices.IndexFunc(all, func(f Fault) bool { return f.Name == name })]
}

// FaultNames returns the names of all faults.
func FaultNames() (names []string) {
	for _, f := range Faults() {
		names = append(names, f.Name)
	}
	return names
}

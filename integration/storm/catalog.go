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
	// Stock marks unmodified etcd, which also lacks retries of writes and ordered delivery.
	Stock bool
	// LAN divides the heartbeat interval and the election timeout by ten, as etcd's tuning guide
	// suggests for a local network.
	LAN bool
}

// Transports returns all transports.
func Transports() []Transport {
	return []Transport{
		{
			Name:       "stock",
			About:      "raft's own elections, with every message sent over a reliable connection",
			Stock:      true,
			Retransmit: true,
		},
		{
			Name: "stock-lan",
			About: "stock with a tenth of the heartbeat interval and election timeout, " +
				"as etcd's tuning guide suggests for a local network",
			Stock:      true,
			Retransmit: true,
			LAN:        true,
		},
		{
			Name:       "dv",
			About:      "raftdv's transport, with retries of writes, the election arbiter and relays",
			Arbiter:    true,
			RowAcks:    true,
			Retransmit: true,
			Relays:     true,
		},
		{
			Name:       "dv-no-arbiter",
			About:      "dv with raft's own elections",
			RowAcks:    true,
			Retransmit: true,
			Relays:     true,
		},
		{
			Name:    "dv-no-retransmission",
			About:   "dv without retransmission of lost packets",
			Arbiter: true,
			RowAcks: true,
			Relays:  true,
		},
		{
			Name:       "dv-no-relays",
			About:      "dv without relays, so members communicate over direct links only",
			Arbiter:    true,
			RowAcks:    true,
			Retransmit: true,
		},
		{
			Name:       "dv-no-row-acks",
			About:      "dv with acks sent as ordinary raft messages",
			Arbiter:    true,
			Retransmit: true,
			Relays:     true,
		},
	}
}

// TransportNames returns the names of all transports.
func TransportNames() (names []string) {
	for _, t := range Transports() {
		names = append(names, t.Name)
	}
	return names
}

func transportOf(name string) Transport {
	all := Transports()
	return all[slices.IndexFunc(all, func(t Transport) bool { return t.Name == name })]
}

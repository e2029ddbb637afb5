package netstatus

import (
	"cmp"
	"strconv"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/raftdv/status"
)

// NoRoute is the route to a peer that nothing reaches.
const NoRoute = "none"

// Member returns the parts of a member's status that concern the network, without its peers.
func Member(
	self mesh.Identity, cfg *mesh.Config, fabrics []*network.Fabric, relays network.RelayStats,
) status.Member {
	s := status.Member{
		Member:          self.ID,
		Cluster:         strconv.FormatUint(cfg.ClusterID, 16),
		Incarnation:     self.Incarnation,
		WireMin:         network.WireMin,
		WireMax:         network.WireMax,
		ClusterFeatures: []string{},
		Peers:           []status.Peer{},
	}
	if !cfg.DisableRelays {
		s.Relays = new(status.Relays(relays))
	}

	for _, f := range fabrics {
		s.Fabrics = append(s.Fabrics, status.Fabric{
			Name:     f.Name,
			Address:  f.Address,
			MaxFrame: f.MaxFrame,
			Error:    ErrorText(f.Err),
		})
	}
	return s
}

// Peer returns the parts of a peer's status that concern the network.
func Peer(id fabric.MemberID, state network.PeerState, fabrics []*network.Fabric) status.Peer {
	s := status.Peer{
		Member:        id,
		URLs:          state.URLs,
		Route:         cmp.Or(state.Route, NoRoute),
		Direct:        state.Direct,
		Incarnation:   state.Incarnation,
		WireVersion:   state.Wire,
		Authenticated: state.Authenticated,
		TLS:           state.TLS,
		DialError:     state.DialError,
		SessionError:  state.SessionError,
		Relay:         state.Relay,
		RelayError:    state.RelayError,
	}

	for i, f := range fabrics {
		if f.Port != nil {
			s.Links = append(s.Links, link(f.Name, &state.Links[i]))
		}
	}
	return s
}

func link(name string, l *fabric.LinkStats) status.Link {
	s := status.Link{
		Fabric:          name,
		Up:              l.Up,
		DownReason:      ErrorText(l.DownReason),
		RTT:             float64(l.RTT) / float64(time.Microsecond),
		BytesSent:       l.BytesSent,
		BytesReceived:   l.BytesReceived,
		Retransmissions: l.Retransmissions,
		Refused:         l.Refused,
	}

	for i, lane := range l.Lane {
		s.Lanes = append(s.Lanes, status.Lane{
			Lane:        fabric.Lane(i).String(),
			Sent:        lane.Sent,
			Delivered:   lane.Delivered,
			Lost:        lane.Lost,
			NoCredit:    lane.NoCredit,
			Queued:      lane.Queued,
			QueuedBytes: lane.QueuedBytes,
			CreditBytes: lane.CreditBytes,
		})
	}
	return s
}

// LinkSource returns the source of the metrics of the links on fabrics.
func LinkSource(fabrics []*network.Fabric) metrics.LinkSource {
	return func(visit func(name string, stats fabric.StatsReporter)) {
		for _, f := range fabrics {
			if stats, ok := f.Port.(fabric.StatsReporter); ok {
				visit(f.Name, stats)
			}
		}
	}
}

// ErrorText returns the message of err, or "" if err is nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

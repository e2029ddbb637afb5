package admin

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// StateToProto converts a transport's state to its protobuf form.
func StateToProto(s *raftdv.State) *adminpb.MemberStatus {
	m := &adminpb.MemberStatus{
		Member:          s.Member,
		Cluster:         s.Cluster,
		Incarnation:     s.Incarnation,
		Started:         timestamppb.New(s.Started),
		WireMin:         int32(s.WireMin),
		WireMax:         int32(s.WireMax),
		RequireFabric:   s.RequireFabric,
		Liveness:        s.Liveness,
		ClusterFeatures: s.ClusterFeatures,
	}
	for _, f := range s.Fabrics {
		m.Fabrics = append(m.Fabrics, &adminpb.FabricStatus{
			Name:     f.Name,
			Address:  f.Address,
			MaxFrame: int64(f.MaxFrame),
			Error:    f.Error,
		})
	}
	for i := range s.Peers {
		m.Peers = append(m.Peers, fromPeer(&s.Peers[i]))
	}
	m.Elections = fromElections(s.Elections)
	m.Order = fromOrder(s.Order)
	if r := s.Relays; r != nil {
		m.Relays = &adminpb.RelayStatus{Open: int64(r.Open), Made: r.Made, Bytes: r.Bytes}
	}
	if r := s.Follower; r != nil {
		m.Follower = &adminpb.FollowerStatus{
			EarlyCommits:  r.EarlyCommits,
			LeaderCommits: r.LeaderCommits,
			QuorumReads:   r.QuorumReads,
			LeaderReads:   r.LeaderReads,
		}
	}
	if c := s.Audit; c != nil {
		m.Audit = &adminpb.AuditStatus{Certified: c.Certified, Quarantine: c.Quarantine}
		for i := range c.Reports {
			m.Audit.Reports = append(m.Audit.Reports, fromReport(&c.Reports[i]))
		}
	}
	m.DatabaseDifference = s.DatabaseDifference
	for _, r := range s.Rollbacks {
		m.Rollbacks = append(m.Rollbacks, &adminpb.RollbackStatus{
			Member:        r.Member,
			Time:          timestamppb.New(r.Time),
			Previous:      fromPosition(r.Previous),
			Current:       fromPosition(r.Current),
			Recovered:     r.Recovered,
			BlockedReason: r.BlockedReason,
			Count:         r.Count,
		})
	}
	return m
}

func fromReport(r *raftdv.AuditReport) *adminpb.AuditReport {
	return &adminpb.AuditReport{
		Member:  r.Member,
		Verdict: string(r.Verdict),
		Text:    r.Text,
		Time:    timestamppb.New(r.Time),
		Count:   r.Count,
		File:    r.File,
	}
}

func toReport(m *adminpb.AuditReport) *raftdv.AuditReport {
	return &raftdv.AuditReport{
		Member:  m.GetMember(),
		Verdict: raftdv.AuditVerdict(m.GetVerdict()),
		Text:    m.GetText(),
		Time:    m.GetTime().AsTime(),
		Count:   m.GetCount(),
		File:    m.GetFile(),
	}
}

func fromPosition(s raftdv.LogPosition) *adminpb.LogPosition {
	return &adminpb.LogPosition{Term: s.Term, LastTerm: s.LastTerm, LastIndex: s.LastIndex}
}

func toPosition(m *adminpb.LogPosition) raftdv.LogPosition {
	return raftdv.LogPosition{Term: m.GetTerm(), LastTerm: m.GetLastTerm(), LastIndex: m.GetLastIndex()}
}

func fromOrder(o *raftdv.OrderState) *adminpb.OrderStatus {
	if o == nil {
		return nil
	}
	return &adminpb.OrderStatus{
		Delivery:         o.Delivery,
		NoViewReason:     o.NoViewReason,
		SuspendedReason:  o.SuspendedReason,
		View:             o.View,
		Members:          o.Members,
		Member:           o.Member,
		Changing:         o.Changing,
		Views:            o.Views,
		Exclusions:       o.Exclusions,
		Sent:             o.Sent,
		Delivered:        o.Delivered,
		NotSent:          o.NotSent,
		DeliveredInView:  o.DeliveredInView,
		Digest:           o.Digest,
		Faults:           o.Faults,
		SkewedTimestamps: o.SkewedTimestamps,
		Error:            o.Error,
		Origin:           o.Origin,
	}
}

func toOrder(m *adminpb.OrderStatus) *raftdv.OrderState {
	if m == nil {
		return nil
	}
	return &raftdv.OrderState{
		Delivery:         m.GetDelivery(),
		NoViewReason:     m.GetNoViewReason(),
		SuspendedReason:  m.GetSuspendedReason(),
		View:             m.GetView(),
		Members:          nonNil(m.GetMembers()),
		Member:           m.GetMember(),
		Changing:         m.GetChanging(),
		Views:            m.GetViews(),
		Exclusions:       m.GetExclusions(),
		Sent:             m.GetSent(),
		Delivered:        m.GetDelivered(),
		NotSent:          m.GetNotSent(),
		DeliveredInView:  m.GetDeliveredInView(),
		Digest:           m.GetDigest(),
		Faults:           m.GetFaults(),
		SkewedTimestamps: m.GetSkewedTimestamps(),
		Error:            m.GetError(),
		Origin:           m.GetOrigin(),
	}
}

func fromElections(e *raftdv.ElectionState) *adminpb.ElectionStatus {
	if e == nil {
		return nil
	}
	m := &adminpb.ElectionStatus{
		Mode:                 e.Mode,
		ConfiguredMode:       e.ConfiguredMode,
		ModeReason:           e.ModeReason,
		Term:                 e.Term,
		LeaderOrCandidate:    e.LeaderOrCandidate,
		HasLeader:            e.HasLeader,
		Suspected:            e.Suspected,
		InProgress:           e.InProgress,
		AbstainReason:        e.AbstainReason,
		HeldMessages:         int64(e.HeldMessages),
		Elections:            e.Elections,
		FalseSuspicions:      e.FalseSuspicions,
		LeaderSuspectAfterMs: e.LeaderSuspectAfter,
	}
	if l := e.Last; l != nil {
		m.Last = &adminpb.LastElection{
			Ended:       timestamppb.New(l.Ended),
			Term:        l.Term,
			Leader:      l.Leader,
			Nominee:     l.Nominee,
			Previous:    l.Previous,
			Reason:      l.Reason,
			Rounds:      int64(l.Rounds),
			DetectionMs: l.Detection,
			DurationMs:  l.Duration,
		}
	}
	return m
}

func toElections(m *adminpb.ElectionStatus) *raftdv.ElectionState {
	if m == nil {
		return nil
	}
	e := &raftdv.ElectionState{
		Mode:               m.GetMode(),
		ConfiguredMode:     m.GetConfiguredMode(),
		ModeReason:         m.GetModeReason(),
		Term:               m.GetTerm(),
		LeaderOrCandidate:  m.GetLeaderOrCandidate(),
		HasLeader:          m.GetHasLeader(),
		Suspected:          m.GetSuspected(),
		InProgress:         m.GetInProgress(),
		AbstainReason:      m.GetAbstainReason(),
		HeldMessages:       int(m.GetHeldMessages()),
		Elections:          m.GetElections(),
		FalseSuspicions:    m.GetFalseSuspicions(),
		LeaderSuspectAfter: m.GetLeaderSuspectAfterMs(),
	}
	if l := m.GetLast(); l != nil {
		e.Last = &raftdv.LastElection{
			Ended:     l.GetEnded().AsTime(),
			Term:      l.GetTerm(),
			Leader:    l.GetLeader(),
			Nominee:   l.GetNominee(),
			Previous:  l.GetPrevious(),
			Reason:    l.GetReason(),
			Rounds:    int(l.GetRounds()),
			Detection: l.GetDetectionMs(),
			Duration:  l.GetDurationMs(),
		}
	}
	return e
}

func fromPeer(p *raftdv.PeerState) *adminpb.PeerStatus {
	m := &adminpb.PeerStatus{
		Member:         p.Member,
		Urls:           p.URLs,
		Route:          p.Route,
		Paused:         p.Paused,
		Incarnation:    p.Incarnation,
		WireVersion:    int32(p.WireVersion),
		Features:       p.Features,
		Authenticated:  p.Authenticated,
		Tls:            p.TLS,
		DialError:      p.DialError,
		SessionError:   p.SessionError,
		Suspected:      p.Suspected,
		SuspectAfterMs: p.SuspectAfter,
		ElectionMode:   p.ElectionMode,
		Direct:         p.Direct,
		Relay:          p.Relay,
		RelayError:     p.RelayError,
	}
	if p.ActiveSince != nil {
		m.ActiveSince = timestamppb.New(*p.ActiveSince)
	}
	for _, l := range p.Links {
		link := &adminpb.LinkStatus{
			Fabric:          l.Fabric,
			Up:              l.Up,
			DownReason:      l.DownReason,
			RttUs:           l.RTT,
			BytesSent:       l.BytesSent,
			BytesReceived:   l.BytesReceived,
			Retransmissions: l.Retransmissions,
			Refused:         l.Refused,
		}
		for _, lane := range l.Lanes {
			link.Lanes = append(link.Lanes, &adminpb.LaneStatus{
				Lane:        lane.Lane,
				Sent:        lane.Sent,
				Delivered:   lane.Delivered,
				Lost:        lane.Lost,
				NoCredit:    lane.NoCredit,
				Queued:      int64(lane.Queued),
				QueuedBytes: int64(lane.QueuedBytes),
				CreditBytes: int64(lane.CreditBytes),
			})
		}
		m.Links = append(m.Links, link)
	}
	return m
}

// StateFromProto is the inverse of StateToProto. Lists that always appear in the JSON form of the
// state are returned as empty slices, not as nil.
func StateFromProto(m *adminpb.MemberStatus) raftdv.State {
	s := raftdv.State{
		Member:          m.GetMember(),
		Cluster:         m.GetCluster(),
		Incarnation:     m.GetIncarnation(),
		Started:         m.GetStarted().AsTime(),
		WireMin:         int(m.GetWireMin()),
		WireMax:         int(m.GetWireMax()),
		RequireFabric:   m.GetRequireFabric(),
		Liveness:        m.GetLiveness(),
		ClusterFeatures: nonNil(m.GetClusterFeatures()),
		Fabrics:         []raftdv.FabricState{},
		Peers:           []raftdv.PeerState{},
	}
	for _, f := range m.GetFabrics() {
		s.Fabrics = append(s.Fabrics, raftdv.FabricState{
			Name:     f.GetName(),
			Address:  f.GetAddress(),
			MaxFrame: int(f.GetMaxFrame()),
			Error:    f.GetError(),
		})
	}
	for _, p := range m.GetPeers() {
		s.Peers = append(s.Peers, toPeer(p))
	}
	s.Elections = toElections(m.GetElections())
	s.Order = toOrder(m.GetOrder())
	if r := m.GetRelays(); r != nil {
		s.Relays = &raftdv.RelayState{Open: int(r.GetOpen()), Made: r.GetMade(), Bytes: r.GetBytes()}
	}
	if r := m.GetFollower(); r != nil {
		s.Follower = &raftdv.FollowerState{
			EarlyCommits:  r.GetEarlyCommits(),
			LeaderCommits: r.GetLeaderCommits(),
			QuorumReads:   r.GetQuorumReads(),
			LeaderReads:   r.GetLeaderReads(),
		}
	}
	if c := m.GetAudit(); c != nil {
		s.Audit = &raftdv.AuditState{Certified: c.GetCertified(), Quarantine: c.GetQuarantine()}
		for _, r := range c.GetReports() {
			s.Audit.Reports = append(s.Audit.Reports, *toReport(r))
		}
	}
	s.DatabaseDifference = m.GetDatabaseDifference()
	for _, r := range m.GetRollbacks() {
		s.Rollbacks = append(s.Rollbacks, raftdv.RollbackState{
			Member:        r.GetMember(),
			Time:          r.GetTime().AsTime(),
			Previous:      toPosition(r.GetPrevious()),
			Current:       toPosition(r.GetCurrent()),
			Recovered:     r.GetRecovered(),
			BlockedReason: r.GetBlockedReason(),
			Count:         r.GetCount(),
		})
	}
	return s
}

func toPeer(m *adminpb.PeerStatus) raftdv.PeerState {
	p := raftdv.PeerState{
		Member:        m.GetMember(),
		URLs:          nonNil(m.GetUrls()),
		Route:         m.GetRoute(),
		ActiveSince:   toTime(m.GetActiveSince()),
		Paused:        m.GetPaused(),
		Incarnation:   m.GetIncarnation(),
		WireVersion:   int(m.GetWireVersion()),
		Features:      m.GetFeatures(),
		Authenticated: m.GetAuthenticated(),
		TLS:           m.GetTls(),
		DialError:     m.GetDialError(),
		SessionError:  m.GetSessionError(),
		Links:         []raftdv.LinkState{},
		Suspected:     m.GetSuspected(),
		SuspectAfter:  m.GetSuspectAfterMs(),
		ElectionMode:  m.GetElectionMode(),
		Direct:        m.GetDirect(),
		Relay:         m.GetRelay(),
		RelayError:    m.GetRelayError(),
	}
	for _, l := range m.GetLinks() {
		link := raftdv.LinkState{
			Fabric:          l.GetFabric(),
			Up:              l.GetUp(),
			DownReason:      l.GetDownReason(),
			RTT:             l.GetRttUs(),
			BytesSent:       l.GetBytesSent(),
			BytesReceived:   l.GetBytesReceived(),
			Retransmissions: l.GetRetransmissions(),
			Refused:         l.GetRefused(),
		}
		for _, lane := range l.GetLanes() {
			link.Lanes = append(link.Lanes, raftdv.LaneState{
				Lane:        lane.GetLane(),
				Sent:        lane.GetSent(),
				Delivered:   lane.GetDelivered(),
				Lost:        lane.GetLost(),
				NoCredit:    lane.GetNoCredit(),
				Queued:      int(lane.GetQueued()),
				QueuedBytes: int(lane.GetQueuedBytes()),
				CreditBytes: int(lane.GetCreditBytes()),
			})
		}
		p.Links = append(p.Links, link)
	}
	return p
}

func toTime(t *timestamppb.Timestamp) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.AsTime())
}

func nonNil(s []string) []string {
	if s == nil {
		return []string{}
	}
	return s
}

// EventToProto converts an event to its protobuf form.
func EventToProto(e *raftdv.Event) *adminpb.Event {
	m := &adminpb.Event{Number: e.Number, Time: timestamppb.New(e.Time), Member: e.Member, Peer: e.Peer}
	switch {
	case e.Route != nil:
		m.What = &adminpb.Event_Route{Route: &adminpb.RouteEvent{From: e.Route.From, To: e.Route.To, Reason: e.Route.Reason}}
	case e.Link != nil:
		m.What = &adminpb.Event_Link{Link: &adminpb.LinkEvent{Fabric: e.Link.Fabric, Up: e.Link.Up, Reason: e.Link.Reason}}
	case e.Activity != nil:
		m.What = &adminpb.Event_Activity{Activity: &adminpb.ActivityEvent{Active: e.Activity.Active, Reason: e.Activity.Reason}}
	case e.Election != nil:
		m.What = &adminpb.Event_Election{Election: &adminpb.ElectionEvent{
			Kind:        e.Election.Kind,
			Term:        e.Election.Term,
			Attempt:     int64(e.Election.Attempt),
			Reason:      e.Election.Reason,
			DurationMs:  e.Election.Duration,
			DetectionMs: e.Election.Detection,
		}}
	case e.View != nil:
		m.What = &adminpb.Event_View{View: &adminpb.ViewEvent{Number: e.View.Number, Members: e.View.Members, Member: e.View.Member, Stayed: e.View.Stayed, Origin: e.View.Origin}}
	case e.Audit != nil:
		m.What = &adminpb.Event_Audit{Audit: fromReport(e.Audit)}
	case e.Rollback != nil:
		m.What = &adminpb.Event_Rollback{Rollback: &adminpb.RollbackEvent{Kind: e.Rollback.Kind, Text: e.Rollback.Text}}
	}
	return m
}

// EventFromProto is the inverse of EventToProto. If the event is of a kind that this version does
// not know, only Number, Time, Member and Peer are set.
func EventFromProto(m *adminpb.Event) raftdv.Event {
	e := raftdv.Event{Number: m.GetNumber(), Time: m.GetTime().AsTime(), Member: m.GetMember(), Peer: m.GetPeer()}
	switch what := m.GetWhat().(type) {
	case *adminpb.Event_Route:
		e.Route = &raftdv.RouteEvent{From: what.Route.GetFrom(), To: what.Route.GetTo(), Reason: what.Route.GetReason()}
	case *adminpb.Event_Link:
		e.Link = &raftdv.LinkEvent{Fabric: what.Link.GetFabric(), Up: what.Link.GetUp(), Reason: what.Link.GetReason()}
	case *adminpb.Event_Activity:
		e.Activity = &raftdv.ActivityEvent{Active: what.Activity.GetActive(), Reason: what.Activity.GetReason()}
	case *adminpb.Event_Election:
		e.Election = &raftdv.ElectionEvent{
			Kind:      what.Election.GetKind(),
			Term:      what.Election.GetTerm(),
			Attempt:   int(what.Election.GetAttempt()),
			Reason:    what.Election.GetReason(),
			Duration:  what.Election.GetDurationMs(),
			Detection: what.Election.GetDetectionMs(),
		}
	case *adminpb.Event_View:
		e.View = &raftdv.ViewEvent{
			Number:  what.View.GetNumber(),
			Members: what.View.GetMembers(),
			Member:  what.View.GetMember(),
			Stayed:  what.View.GetStayed(),
			Origin:  what.View.GetOrigin(),
		}
	case *adminpb.Event_Audit:
		e.Audit = toReport(what.Audit)
	case *adminpb.Event_Rollback:
		e.Rollback = &raftdv.RollbackEvent{Kind: what.Rollback.GetKind(), Text: what.Rollback.GetText()}
	}
	return e
}

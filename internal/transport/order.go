package transport

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// Delivery selects how raft messages reach their destinations.
type Delivery uint8

const (
	// DeliveryDirect sends each message to its destination at once. Members do not run the group
	// membership protocol of DeliveryOrdered, and do not write Config.ViewFile. It is the zero
	// value.
	DeliveryDirect Delivery = iota
	// DeliveryOrdered delivers appends, vote requests and leadership transfers to all members of a view
	// in one global order. It takes effect when all voters have it enabled. status.Order.NotSent counts
	// the messages that travel outside the order. See docs/design/order.md#turns.
	DeliveryOrdered
)

var deliveryNames = [...]string{"direct", "ordered"}

// String returns the name of the delivery mode.
func (d Delivery) String() string {
	if int(d) < len(deliveryNames) {
		return deliveryNames[d]
	}
	return fmt.Sprintf("delivery(%d)", uint8(d))
}

// An orderer starts the group membership protocol of DeliveryOrdered, and reports on it. An
// orderedStepper passes the ordered messages to raft.
type orderer struct {
	*env
	peers    *peerSet
	driver   *driver
	notifier *notifier
	files    *stateFiles

	// driver.mu guards the fields below.
	record  orderRecord
	stock   string // why some voter cannot take part in ordered delivery; empty if all can
	noViews string // why this member does not run the group membership protocol
}

// configure passes raft's applied configuration to the engine, and starts the group membership
// protocol if it can. Calls must not overlap.
func (od *orderer) configure(m *election.Members) {
	if od.cfg.Delivery != DeliveryOrdered {
		return
	}

	stock := od.directVoter(slices.Concat(m.Voters, m.Outgoing))
	cfg := viewchange.Config{Epoch: m.Epoch, Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners}
	began := false
	od.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		od.stock = stock
		began = e.Endpoint() != nil
		od.record.configErr = e.SetVoters(now, cfg, stock != "")
	})
	if !began {
		od.beginViews(cfg)
	}
}

// beginViews starts the group membership protocol, or records why that is not possible yet.
func (od *orderer) beginViews(cfg viewchange.Config) {
	saved, err := od.files.readViewState(cfg) // This may wait for the disk, so driver.mu is not held.

	changed := false
	od.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		if err == nil {
			if refused := e.BeginViews(now, cfg, saved); refused != nil {
				err = fmt.Errorf("%s: %w", od.cfg.ViewFile, refused)
			}
		}

		why := netstatus.ErrorText(err)
		changed = why != od.noViews
		od.noViews = why
	})

	normal := err == nil || errors.Is(err, errNoEpoch) || errors.Is(err, errAlone)
	if changed && !normal {
		od.lg.Warn("cannot take part in views (the membership groups for ordered delivery)",
			od.idField(), slog.Any("error", err))
	}
}

// directVoter returns a message that names a voter without ordered delivery, or "" if there is none.
// A voter that merely cannot be reached over a fabric does not count. It leaves the view instead.
func (od *orderer) directVoter(voters []fabric.MemberID) string {
	for _, id := range voters {
		switch p := od.peers.get(types.ID(id)); {
		case p == nil:
		case p.isStock():
			return p.describeStockVoter()
		case p.lacks(featureOrdered):
			return fmt.Sprintf("voter %s does not have ordered delivery enabled", id)
		}
	}
	return ""
}

// handle records a delivery or a new view. The caller must hold driver.mu.
func (od *orderer) handle(e *endpoint.Event) {
	r := &od.record
	if e.View == nil {
		r.delivered++
		return
	}

	r.views++
	if r.member && !e.View.Stayed {
		r.left++
	}
	r.member = e.View.Member

	view := e.View
	od.notifier.post(func(at time.Time) { od.reportView(at, view) })
}

func (od *orderer) reportView(at time.Time, installed *viewchange.Installed) {
	v := installed.View
	od.lg.Info("view changed", od.idField(), slog.Uint64("origin", v.Origin), slog.Uint64("number", v.Number),
		slog.Any("members", idNames(viewchange.MemberIDs(v.Members))),
		slog.Bool("member", installed.Member), slog.Bool("stayed", installed.Stayed))

	if outside := outsideOf(v); len(outside) > 0 {
		od.lg.Warn("some voters are not in the view; messages to them travel outside the order",
			od.idField(), slog.Uint64("number", v.Number), slog.Any("voters", idNames(outside)))
	}

	od.events.add(status.Event{
		Time:   at,
		Member: od.self(),
		View: &status.ViewEvent{
			Number:  v.Number,
			Members: viewchange.MemberIDs(v.Members),
			Member:  installed.Member,
			Stayed:  installed.Stayed,
			Origin:  v.Origin,
		},
	})
}

// outsideOf returns the voters that v does not contain. It returns nil for the view 0, which has no members.
func outsideOf(v *viewchange.View) (ids []fabric.MemberID) {
	members := viewchange.MemberIDs(v.Members)
	for _, id := range slices.Concat(v.Config.Voters, v.Config.Outgoing) {
		if v.Number > 0 && !slices.Contains(members, id) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// handleBypass reports the beginning or the end of an episode of bypassing. The caller must hold
// driver.mu.
func (od *orderer) handleBypass(e engine.BypassEvent) {
	if !e.Ended {
		od.record.episodes++
		od.record.lastEpisode = time.Now()
	}

	od.notifier.post(func(at time.Time) {
		reason := string(e.Reason)
		if e.Ended {
			od.lg.Info("ordered delivery has resumed", od.idField(), slog.Uint64("bypassed", e.Messages))
		} else {
			od.lg.Warn("messages bypass the order", od.idField(),
				slog.String("reason", reason), slog.String("explanation", status.ExplainBypass(reason)))
		}

		bypass := &status.BypassEvent{Reason: reason, Ended: e.Ended, Messages: e.Messages}
		od.events.add(status.Event{Time: at, Member: od.self(), Bypass: bypass})
	})
}

// handleMismatch reports that a peer's digest differs. The caller must hold driver.mu.
func (od *orderer) handleMismatch(found engine.DigestMismatch) {
	m := status.DigestMismatch{Peer: found.Peer, View: found.View, Time: time.Now()}

	r := &od.record
	r.mismatches = slices.DeleteFunc(r.mismatches, func(old status.DigestMismatch) bool {
		return old.Peer == m.Peer || od.peers.get(types.ID(old.Peer)) == nil
	})
	r.mismatches = append(r.mismatches, m)

	od.notifier.post(func(at time.Time) {
		od.lg.Error("a peer's digest of the order differs", od.idField(),
			slog.String("remote-peer-id", m.Peer.String()), slog.String("explanation", m.String()))
		od.events.add(status.Event{Time: at, Member: od.self(), Peer: m.Peer, Mismatch: &m})
	})
}

// handleFault counts a peer's protocol violation and reports it. The caller must hold driver.mu.
func (od *orderer) handleFault(f endpoint.Fault) {
	od.record.faults++
	od.notifier.post(func(time.Time) {
		if p := od.peers.get(types.ID(f.Member)); p != nil {
			p.refuse(wire.Refused(f.Member, wire.RefusedOrder, "%w", f.Err))
		}
	})
}

// describe fills in the fields of s that concern views and ordering. The caller must hold driver.mu.
func (od *orderer) describe(s *status.Member) {
	if od.cfg.Delivery == DeliveryDirect {
		s.Order = &status.Order{Delivery: DeliveryDirect.String(), Members: []fabric.MemberID{}}
		return
	}

	r := &od.record
	sent := od.driver.engine.Order.Counts()
	delivered := od.driver.engine.Order.Deliveries()
	s.Order = &status.Order{
		Delivery:        od.cfg.Delivery.String(),
		NoViewReason:    od.noViews,
		SuspendedReason: od.stock,
		Members:         []fabric.MemberID{},
		Views:           r.views,
		Exclusions:      r.left,
		Sent:            sent.Sent,
		NotSent:         map[string]uint64{},
		Bypassing:       string(sent.Bypassing),
		BypassEpisodes:  r.episodes,
		LastBypass:      r.lastEpisode,
		LongestHold:     float64(sent.LongestHold) / float64(time.Millisecond),
		Delivered:       r.delivered,
		DeliveredInView: delivered.Frames,
		Digest:          hex.EncodeToString(delivered.Digest[:]),
		Comparisons:     delivered.Comparisons,
		Mismatches:      slices.Clone(r.mismatches),
		Withheld:        delivered.Withheld,
		Faults:          r.faults,
	}
	for reason, n := range sent.NotSent {
		s.Order.NotSent[string(reason)] = n
	}

	s.Order.Error = netstatus.ErrorText(errors.Join(od.files.viewErr, r.configErr))
	if od.driver.engine.Endpoint() == nil {
		return
	}

	b := od.driver.engine.Endpoint().ViewChange()
	v, is := b.View()
	s.Order.View = v.Number
	s.Order.Origin = v.Origin
	s.Order.Member = is
	s.Order.Outside = outsideOf(v)
	s.Order.Changing = is && !b.CanSend()
	s.Order.Members = append(s.Order.Members, viewchange.MemberIDs(v.Members)...)
	if !is && slices.Contains(b.Config().Learners, od.self()) {
		s.Order.NoViewReason = "a learner belongs to no view until it is promoted"
	}
}

// orderRecord holds the statistics of views and ordered delivery.
type orderRecord struct {
	views     uint64
	left      uint64 // how often this member was excluded from a view
	delivered uint64
	faults    uint64
	configErr error
	member    bool // whether this member belongs to the latest view

	episodes    uint64
	lastEpisode time.Time
	mismatches  []status.DigestMismatch // at most one for each peer
}

func idNames(ids []fabric.MemberID) (names []string) {
	for _, id := range ids {
		names = append(names, id.String())
	}
	return names
}

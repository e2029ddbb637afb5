package raftdv

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/durable"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

const (
	// membersEvery is how often the membership is asked for.
	membersEvery = maxWatch
	// electionTimeoutsMin: raft's own elections must not come before one that is
	// arbitrated may have ended.
	electionTimeoutsMin = 2 * (engine.SuspectAfter + holdLimit)
)

var (
	errNoMembers = errors.New("elections need to know the members: set Config.Members")
	errAlone     = errors.New("this is the only member: views begin when a second one is added")
	errNoEpoch   = errors.New("the epoch of the configuration is not known: a member of etcd that starts for the first time knows it when it has caught up, other programs have Config.Members tell it")
)

// membership is who the members are, and what follows for elections and views. The engine's mutex guards all
// but asking and wake.
type membership struct {
	asking sync.Mutex    // an older answer must not replace a newer one; taken before the engine's
	wake   chan struct{} // holds one: the membership is to be looked at

	wanted  election.Mode
	mode    election.Mode // that the arbiter was given
	members election.Members
	refused error  // by the arbiter, of members
	why     string // why elections are raft's own although they are wanted otherwise
	stock   string // why a voter takes no part
	noViews string // why this member takes part in no view
}

func (s *membership) init(t *Transport) {
	s.wake, s.wanted, s.noViews = make(chan struct{}, 1), t.cfg.Elections, "the members are not known yet"
}

// kick has ask look at the membership now.
func (g *driver) kick() {
	if g.membership.wake != nil {
		signal(g.membership.wake)
	}
}

// ask looks at the membership. It has a goroutine of its own: whoever knows the
// members may take their time, and no deadline waits for that.
func (g *driver) ask() {
	tick := time.NewTicker(membersEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-g.membership.wake:
		case <-g.t.ctx.Done():
			return
		}
		g.refresh()
	}
}

// refresh asks who the members are, and whether all voters can take part.
func (g *driver) refresh() {
	s := &g.membership
	s.asking.Lock()
	defer s.asking.Unlock()
	m := g.t.cfg.Members().internal() // outside of the lock: it is not ours
	stock := g.stock(&m)
	m.Stock = stock != ""
	g.views(&m, stock)
	say := func() {}
	g.input(func(e *engine.Engine, now ordered.Instant) {
		e.Configured(now, m)
		if !sameMembers(&m, &s.members) {
			if m.Stock != s.members.Stock {
				g.record.begin()
			}
			s.members = m
			g.record.forget(&m)
			s.refused = e.SetMembers(now, m)
		}
		why := stock
		if s.refused != nil {
			why = s.refused.Error()
		}
		mode := s.wanted
		if g.t.cfg.ElectionTimeout < electionTimeoutsMin && mode != election.Off {
			mode = election.Off
			why = fmt.Sprintf("raft's election timeout %v is below %v: its own elections would come first", g.t.cfg.ElectionTimeout, electionTimeoutsMin)
		}
		if s.mode != mode {
			s.mode = mode
			g.record.begin() // what was seen before is no part of what comes
			e.SetMode(now, mode)
		}
		say = g.explain(why)
	})
	say()
}

// explain keeps why elections are raft's own although they should not be, and
// returns what says so, once: without the lock, as a log may take its time. mu is
// held.
func (g *driver) explain(why string) (say func()) {
	s := &g.membership
	if s.wanted == election.Off {
		why = ""
	}
	if why == s.why {
		return func() {}
	}
	s.why = why
	wanted := s.wanted
	return func() {
		if why != "" {
			g.t.lg.Info("elections are raft's own", zap.String("local-member-id", g.t.ID.String()), zap.String("reason", why))
		} else {
			g.t.lg.Info("elections are arbitrated", zap.String("local-member-id", g.t.ID.String()), zap.Stringer("mode", wanted))
		}
	}
}

// stock names a voter that does not take part, "" if there is none: one that
// has another transport or one that knows no elections, or that only rafthttp
// reaches. Of a voter that was never met it is not known; it is counted in.
func (g *driver) stock(m *election.Members) string {
	if len(m.Voters) == 0 {
		return "nobody is known to vote yet"
	}
	for _, id := range slices.Concat(m.Voters, m.Outgoing) {
		if id == g.t.member() {
			continue
		}
		p := g.t.peer(types.ID(id))
		switch {
		case p == nil:
			return fmt.Sprintf("voter %s is no peer of this transport", id)
		case p.isStock():
			return fmt.Sprintf("voter %s speaks rafthttp only", id)
		case p.said().Features != 0 && p.said().Features&bootstrap.FeatureElections == 0:
			return fmt.Sprintf("voter %s has a version without elections", id)
		case p.overRafthttp():
			return fmt.Sprintf("voter %s is reached over rafthttp only", id)
		}
	}
	return ""
}

func sameMembers(a, b *election.Members) bool {
	return a.Stock == b.Stock && a.Epoch == b.Epoch && slices.Equal(a.Voters, b.Voters) && slices.Equal(a.Outgoing, b.Outgoing) && slices.Equal(a.Learners, b.Learners)
}

// overRafthttp: no fabric has reached the peer for a while, and rafthttp does.
// Only for a while: when a process ends, rafthttp may be the last to notice. And one that is cut off or
// hangs stays active there for minutes, so that it has to be heard as well.
func (p *peer) overRafthttp() bool {
	_, off := p.rafthttp.since.Get()
	return off && !p.rafthttp.since.Within(p.t.cfg.RetryInterval) && !p.t.inner.ActiveSince(p.id).IsZero() &&
		(p.connected() || p.rafthttp.heard.Within(p.t.cfg.RetryInterval))
}

// views has this member take part in views, if it can, and tells them the configuration that raft has applied; stock
// says why a voter takes no part in the agreed order, "" if all do. One caller at a time.
func (g *driver) views(m *election.Members, stock string) {
	if g.t.cfg.Delivery != DeliveryOrdered {
		return
	}
	if stock == "" {
		stock = g.directVoter(slices.Concat(m.Voters, m.Outgoing))
	}
	cfg := barrier.Config{Epoch: m.Epoch, Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners}
	began := false
	g.input(func(e *engine.Engine, now ordered.Instant) {
		g.membership.stock = stock
		began, g.record.order.configErr = e.Endpoint() != nil, e.SetVoters(now, cfg, stock != "")
	})
	if began {
		return
	}
	saved, err := g.votes(cfg)
	news := false
	g.input(func(e *engine.Engine, now ordered.Instant) {
		if err == nil {
			if err = e.BeginViews(now, cfg, saved); err != nil {
				err = fmt.Errorf("%s: %w", g.t.cfg.ViewFile, err)
			}
		}
		if why := errorText(err); why != g.membership.noViews {
			g.membership.noViews = why
			news = err != nil && !errors.Is(err, errNoEpoch) && !errors.Is(err, errAlone)
		}
	})
	if news {
		g.t.lg.Warn("this member takes part in no view", zap.String("local-member-id", g.t.ID.String()), zap.Error(err))
	}
}

// votes reads this member's votes on views, or begins them if it is new and has somebody to agree with.
func (g *driver) votes(cfg barrier.Config) ([]byte, error) {
	file := g.t.cfg.ViewFile
	if cfg.Epoch == 0 {
		return nil, errNoEpoch
	}
	saved, err := os.ReadFile(file)
	if err == nil {
		return saved, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read its votes: %w: make the file readable", err)
	}
	if len(cfg.Voters)+len(cfg.Outgoing)+len(cfg.Learners) == 1 {
		return nil, errAlone
	}
	saved, err = barrier.InitialState(barrier.Settings{Self: g.t.member(), Incarnation: g.t.incarnation, Config: cfg, ExternalConfig: true, NewMember: true})
	if err != nil {
		return nil, err
	}
	if err := durable.Write(file, saved); err != nil {
		return nil, fmt.Errorf("keep that this member is new: %w", err)
	}
	return saved, nil
}

// SetElections switches the arbiter of this member, now and until the next
// start. It fails where nobody tells the transport who the members are.
func (t *Transport) SetElections(m ElectionMode) error {
	g := &t.driver
	if err := g.canSwitch(m); err != nil || t.cfg.Members == nil {
		return err
	}
	g.mu.Lock()
	was := g.membership.wanted
	g.membership.wanted = m
	g.mu.Unlock()
	if was != m {
		t.lg.Info("elections switched", zap.String("local-member-id", t.ID.String()), zap.Stringer("from", was), zap.Stringer("to", m))
	}
	g.refresh()
	return nil
}

func (g *driver) canSwitch(m election.Mode) error {
	switch {
	case m > election.On:
		return fmt.Errorf("elections: %v is unknown: use off, observe or on", m)
	case m != election.Off && g.t.cfg.Members == nil:
		return errNoMembers
	}
	return nil
}

// reach says how a peer is reached; nothing is known of one that was removed.
func (g *driver) reach(p *peer) engine.Reach {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, _ := g.m.Reach(p.member)
	if r.Up == nil {
		r.Up = make([]bool, len(g.t.ports))
	}
	return r
}

// port is a port for a frame to a peer, as choose picks it; nil: nothing takes it.
func (g *driver) port(p *peer, choose func(e *engine.Engine, id fabric.MemberID) int) *fabricPort {
	g.mu.Lock()
	defer g.mu.Unlock()
	if i := choose(g.m, p.member); i != engine.None {
		return g.t.ports[i]
	}
	return nil
}

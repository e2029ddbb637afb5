package viewchange

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// corruptRow randomly modifies a member's row s, sometimes with plausible values taken
// from pool.
func corruptRow(r *rand.Rand, s *section, pool []*section) {
	o := pool[r.IntN(len(pool))]
	u := func() uint64 {
		return [...]uint64{0, 1, 2, 3, uint64(r.IntN(40)), r.Uint64(), 1 << 63, ^uint64(0)}[r.IntN(8)]
	}
	for range 1 + r.IntN(2) {
		switch r.IntN(23) {
		case 0:
			s.view = o.view
		case 1:
			s.view.Number += uint64(r.IntN(3)) - 1
		case 2:
			s.view.Origin += uint64(r.IntN(3)) - 1
		case 3:
			s.generation++
		case 4:
			s.flags ^= 1 << r.IntN(6)
		case 5:
			s.sent = u()
		case 6:
			s.promised = o.promised
		case 7:
			s.promised.round += uint32(r.IntN(3))
		case 8:
			s.promised.owner = fabric.MemberID(u())
		case 9:
			s.accepted = s.promised
		case 10:
			s.accepted = o.accepted
		case 11:
			s.hears, s.suspects = set(u()), set(u())
		case 12:
			s.excluded = set(u())
		case 13:
			s.received = o.received
		case 14:
			s.cut, s.flags = o.received, s.flags|flagCut|flagLeads
		case 15:
			s.value, s.flags = o.value, s.flags|o.flags&flagValue
		case 16:
			if len(s.value) > 0 {
				s.value = append([]byte{}, s.value...)
				s.value[r.IntN(len(s.value))] ^= 1 << r.IntN(8)
			}
		case 17:
			for i := range s.received {
				s.received[i] += uint64(r.IntN(3))
			}
		case 18:
			s.promise = o.promise
		case 19:
			s.highest, s.barrier = o.highest, o.barrier
		case 20:
			s.received = append(slices.Clone(s.received), u())
		case 21:
			s.received = s.received[:r.IntN(len(s.received)+1)]
		case 22:
			s.cut, s.flags = s.received[:r.IntN(len(s.received)+1)], s.flags|flagCut|flagLeads
		}
	}
	if s.accepted == (ballot{}) {
		s.flags &^= flagValue
	} else if r.IntN(4) > 0 {
		s.flags |= flagValue
	}
}

// queryAll calls every query method of c, to check that none of them panics.
func queryAll(c *Core) {
	c.WantsChange()
	c.Ballot()
	c.AnyBlocks()
	c.Safe()
	c.Repairs()
	c.PartlyCut()
	c.Voters()
	for _, id := range c.Peers() {
		c.Blocks(id)
		c.Behind(id)
		c.Hears(id, id)
		c.Linked(id)
		c.Relays(id)
	}
	for i := range c.view.Members {
		c.Stable(i)
		for j := range c.view.Members {
			if j != c.rank {
				c.Lacks(j, i, 1)
			}
		}
	}
	c.AppendSection(nil)
}

// sendCorruptRows passes corrupted versions of member i's row to member j, and
// occasionally a view that was never decided. It returns the uncorrupted state.
func (w *replacingWorld) sendCorruptRows(r *rand.Rand, i, j int, pool []*section) *section {
	from, to := w.nodes[i].core, w.nodes[j].core
	raw, _ := fabric.FindSection([]byte(w.nodes[i].row), sectionid.Barrier)
	s, honest := &section{}, &section{}
	if err := errors.Join(s.parse(&raw), honest.parse(&raw)); err != nil {
		panic(err)
	}
	pool = append(pool, honest)
	for range r.IntN(4) {
		corruptRow(r, s, pool)
		forged, _ := fabric.FindSection(s.append(nil), sectionid.Barrier)
		_ = to.Row(from.self.Member, from.self.Incarnation, &forged)
		queryAll(to)
	}
	if r.IntN(10) > 0 {
		return honest
	}
	v := *from.view
	v.Number, v.Origin = v.Number+uint64(r.IntN(3)), v.Origin+uint64(r.IntN(2))
	if r.IntN(2) == 0 {
		v.PreviousHash = to.viewID.Hash
	}
	if r.IntN(3) == 0 {
		v.Cuts = make([]uint64, len(to.view.Members))
	}
	_ = to.Learn(&v)
	queryAll(to)
	return honest
}

func TestCorruptPeerStateDoesNotCausePanics(t *testing.T) {
	seed := uint64(0)
	defer func() { t.Logf("the last seed is %d", seed) }()
	for ; seed < 4*uint64(*worlds); seed++ {
		r := rand.New(rand.NewPCG(seed, 77))
		w := newReplacingWorld(3 + int(seed%3))
		w.budget = budget{ballots: 1000, crashes: 2, frames: 20}
		// Ignore invariant violations, which corrupt peer state can cause.
		w.tamper = func(*world, *node) { w.err = nil }
		var pool []*section
		for w.live < len(w.nodes) {
			voters := w.configs[len(w.configs)-1].Voters
			w.replace(r, voters[r.IntN(len(voters))])
			for range r.IntN(300) {
				w.step(r, 0)
				if i, j := r.IntN(w.live), r.IntN(w.live); i != j {
					pool = append(pool, w.sendCorruptRows(r, i, j, pool))
					pool = pool[max(0, len(pool)-20):]
				}
			}
		}
	}
}

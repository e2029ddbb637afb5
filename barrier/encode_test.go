package barrier

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func instances(ls ...Instance) []Instance { return ls }

// sampleViews are a view and several that may follow it.
func sampleViews() (previous *View, next map[string]*View) {
	cfg := Config{Epoch: 3, Voters: []fabric.MemberID{1, 2, 5}, Learners: []fabric.MemberID{9}}
	a, b, e := Instance{1, 0xa, 1}, Instance{2, 0xb, 7}, Instance{5, math.MaxUint64, 1}
	previous = &View{Origin: 2, Number: 6, PreviousHash: 0x1234, Config: cfg, Members: instances(a, b, e), Since: []uint64{3, 6, 1}, Cuts: []uint64{1, 2}, Floor: fabric.Timestamp{Time: 5, Logical: 2}}
	like := func(members []Instance, cfg Config) *View {
		v := &View{Origin: 2, Number: 7, PreviousHash: previous.hash(), Config: cfg, Members: members, Cuts: []uint64{7, 1 << 40, 0}, Floor: fabric.Timestamp{Time: -4, Logical: math.MaxUint32}}
		for _, l := range members {
			since := v.Number
			if i, _ := previous.rankOf(l.Member); previous.contains(l) {
				since = previous.Since[i]
			}
			v.Since = append(v.Since, since)
		}
		return v
	}
	joint := Config{Epoch: 4, Voters: []fabric.MemberID{2, 7}, Outgoing: []fabric.MemberID{1, 2, 5}}
	return previous, map[string]*View{
		"one leaves":            like(instances(a, e), cfg),
		"one comes back":        like(instances(a, Instance{2, 0xc, 1}, e), cfg),
		"nobody stays":          like(instances(Instance{1, 0xe, 1}, Instance{5, 0xf, 2}), cfg),
		"another configuration": like(instances(a, b, e, Instance{7, 1, 1}), joint),
	}
}

func TestViewRoundTrip(t *testing.T) {
	previous, next := sampleViews()
	next["first"] = &View{Origin: 3, Config: previous.Config}
	for name, v := range next {
		b := AppendView(nil, v)
		got, err := ParseView(b)
		if err != nil || !reflect.DeepEqual(got, v) || got.ID() != v.ID() {
			t.Errorf("%s: %+v, %v, want %+v", name, got, err, v)
		}
		for n := range b {
			if _, err := ParseView(b[:n]); !errors.Is(err, ErrView) {
				t.Errorf("%s: %d of %d bytes: %v", name, n, len(b), err)
			}
		}
		if _, err := ParseView(append(bytes.Clone(b), 0)); !errors.Is(err, ErrView) {
			t.Errorf("%s with a byte more: %v", name, err)
		}
		if name == "first" {
			continue
		}
		value := appendValue(nil, v, previous)
		if got, err := parseValue(value, previous); err != nil || !reflect.DeepEqual(got, v) {
			t.Errorf("%s as a difference: %+v, %v, want %+v", name, got, err, v)
		}
		if len(value) >= len(b) {
			t.Errorf("%s: %d bytes as a difference, %d in full", name, len(value), len(b))
		}
		for n := range value {
			if _, err := parseValue(value[:n], previous); !errors.Is(err, ErrView) {
				t.Errorf("%s as a difference: %d of %d bytes: %v", name, n, len(value), err)
			}
		}
	}
}

// TestViewHashCoversEveryField: views that differ in anything have different hashes.
func TestViewHashCoversEveryField(t *testing.T) {
	previous, next := sampleViews()
	seen := map[uint64]string{previous.hash(): "former"}
	change := func(name string, f func(*View)) {
		c := *next["one leaves"]
		f(&c)
		if was, ok := seen[c.hash()]; ok {
			t.Errorf("%s has the hash of %s", name, was)
		}
		seen[c.hash()] = name
	}
	change("nothing", func(*View) {})
	change("origin", func(v *View) { v.Origin++ })
	change("number", func(v *View) { v.Number++ })
	change("former", func(v *View) { v.PreviousHash++ })
	change("epoch", func(v *View) { v.Config.Epoch++ })
	change("voters", func(v *View) { v.Config.Voters = []fabric.MemberID{1, 5} })
	change("outgoing", func(v *View) { v.Config.Outgoing = []fabric.MemberID{1} })
	change("generation", func(v *View) { v.Members = instances(v.Members[0], Instance{5, math.MaxUint64, 2}) })
	change("since", func(v *View) { v.Since = []uint64{3, 2} })
	change("cuts", func(v *View) { v.Cuts = []uint64{7, 1 << 40, 1} })
	change("floor", func(v *View) { v.Floor.Logical-- })
}

// setMembers gives a view other members.
func setMembers(v *View, members ...Instance) {
	v.Members, v.Since = members, nil
	for range members {
		v.Since = append(v.Since, 1)
	}
}

// TestInvalidViewsAreRejected: views that no honest member proposes are refused with a reason.
func TestInvalidViewsAreRejected(t *testing.T) {
	for want, f := range map[string]func(*View){
		"no voters":                     func(v *View) { v.Config.Voters = nil },
		"ids of its configuration":      func(v *View) { v.Config.Voters = []fabric.MemberID{2, 1, 5} },
		"member id 0":                   func(v *View) { v.Config.Voters = []fabric.MemberID{0, 1, 5} },
		"not sorted":                    func(v *View) { setMembers(v, v.Members[1], v.Members[0]) },
		"is no voter":                   func(v *View) { setMembers(v, append(instances(v.Members...), Instance{9, 1, 1})...) },
		"no generation":                 func(v *View) { setMembers(v, v.Members[0], Instance{5, 1, 0}) },
		"no majority":                   func(v *View) { setMembers(v, v.Members[0]) },
		"view 0 may only":               func(v *View) { v.Number = 0 },
		"its origin is epoch":           func(v *View) { v.Origin = 4 },
		"members, at most":              func(v *View) { v.Config.Voters = manyIDs(MaxMembers + 1) },
		"members are no majority of it": func(v *View) { setMembers(v) },
		"since view 0":                  func(v *View) { v.Since[1] = 0 },
		"since view 8":                  func(v *View) { v.Since[0] = 8 },
	} {
		_, next := sampleViews()
		v := next["one leaves"]
		f(v)
		if err := v.validate(); !errors.Is(err, ErrView) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
		if _, err := ParseView(AppendView(nil, v)); err == nil {
			t.Errorf("%s: it is parsed", want)
		}
	}
}

func manyIDs(n int) (ids []fabric.MemberID) {
	for i := range n {
		ids = append(ids, fabric.MemberID(i+1)<<40)
	}
	return ids
}

// TestLargestSectionFitsInRow: in the largest group the section fits a row beside those of raft and the arbiter,
// also if all members join at once.
func TestLargestSectionFitsInRow(t *testing.T) {
	cfg := Config{Epoch: 1, Voters: manyIDs(MaxMembers)}
	previous := &View{Config: cfg}
	next := &View{Number: 1, PreviousHash: previous.hash(), Config: cfg, Floor: fabric.Timestamp{Time: math.MaxInt64, Logical: math.MaxUint32}}
	counts := make([]uint64, MaxMembers)
	for i, id := range cfg.Voters {
		next.Members, next.Since = append(next.Members, Instance{id, math.MaxUint64, 127}), append(next.Since, 1)
		counts[i] = 1 << 34
	}
	joins := section{view: previous.ID(), generation: 1, flags: flagValue, accepted: ballot{1, 1}, promised: ballot{1, 1}, value: appendValue(nil, next, previous)}
	after := &View{Number: 2, PreviousHash: next.hash(), Config: cfg, Members: next.Members, Since: next.Since, Cuts: counts}
	stays := section{view: next.ID(), generation: 1, flags: flagMember | flagValue | flagLeads, accepted: ballot{2, 1}, promised: ballot{2, 1},
		received: counts, value: appendValue(nil, after, next)}
	cuts := section{view: next.ID(), generation: 1, flags: flagMember | flagCut | flagLeads, promised: ballot{2, 1}, received: counts, cut: counts}
	// One more comes, by way of a joint configuration, and an older value meets a newer cut.
	few := Config{Epoch: 1, Voters: cfg.Voters[1:]}
	was := &View{Number: 1, Config: few, Members: next.Members[1:], Since: next.Since[1:]}
	more := &View{Number: 2, PreviousHash: was.hash(), Config: Config{Epoch: 2, Voters: cfg.Voters, Outgoing: few.Voters}, Members: next.Members, Since: next.Since, Floor: next.Floor}
	for range few.Voters {
		more.Cuts = append(more.Cuts, 1<<14-1)
	}
	grows := section{view: was.ID(), generation: 1, flags: flagMember | flagValue | flagCut | flagLeads, accepted: ballot{1, 1}, promised: ballot{2, 1},
		received: more.Cuts, cut: more.Cuts, value: appendValue(nil, more, was)}
	for name, s := range map[string]section{"all join": joins, "all stay": stays, "cut": cuts, "grows": grows} {
		const others = 64 + 8 + 112 + 8*MaxMembers // raft's section, and the arbiter's
		if n := len(s.append(nil)); n+others > fabric.MaxRowSections {
			t.Errorf("%s: %d bytes, %d are left in a row", name, n, fabric.MaxRowSections-others)
		}
	}
}

func TestSectionRoundTrip(t *testing.T) {
	s := section{
		view: ViewID{2, 3, 99}, generation: 2, flags: flagMember | flagWedged | flagCut | flagValue | flagLeads, sent: 7,
		promise: fabric.Timestamp{Time: 1, Logical: 2}, promised: ballot{5, 6}, accepted: ballot{5, 5}, barrier: fabric.Timestamp{Time: 3, Logical: 4},
		highest: fabric.Timestamp{Time: 5, Logical: 6}, hears: 5, suspects: 2, excluded: 4, received: []uint64{1, 2, 300}, cut: []uint64{1, 2, 301}, value: []byte("value"),
	}
	b := s.append(nil)
	raw, ok := fabric.FindSection(b, fabric.SectionBarrier)
	if !ok {
		t.Fatal("no section")
	}
	got, err := parseSection(&raw)
	if err != nil || !reflect.DeepEqual(*got, s) {
		t.Errorf("%+v, %v\nwant %+v", got, err, s)
	}
	for n := range raw.Value[:sectionFixedLen+4] {
		cut := raw
		cut.Value = raw.Value[:n]
		if _, err := parseSection(&cut); err == nil {
			t.Errorf("%d bytes are taken", n)
		}
	}
	for name, f := range map[string]func(*section){
		"no generation":           func(s *section) { s.generation = 0 },
		"accepted above promised": func(s *section) { s.accepted.round = 9 },
		"a value of no ballot":    func(s *section) { s.accepted = ballot{} },
		"an unknown flag":         func(s *section) { s.flags |= 1 << 20 },
		"out, and does not lead":  func(s *section) { s.flags &^= flagLeads },
		"received, and no member": func(s *section) { s.flags &^= flagMember },
	} {
		bad := s
		f(&bad)
		raw, _ := fabric.FindSection(bad.append(nil), fabric.SectionBarrier)
		if _, err := parseSection(&raw); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

// TestRowsThatRegressAreRejected: rows that no honest instance can publish after another one.
func TestRowsThatRegressAreRejected(t *testing.T) {
	old := section{view: ViewID{2, 3, 9}, generation: 1, flags: flagMember | flagWedged, sent: 3, promise: fabric.Timestamp{Time: 5}, barrier: fabric.Timestamp{Time: 4},
		promised: ballot{2, 2}, accepted: ballot{2, 1}, received: []uint64{3, 3}}
	if err := old.checkAfter(&old); err != nil {
		t.Fatal(err)
	}
	for want, f := range map[string]func(*section){
		"view falls":               func(s *section) { s.view.Number = 2 },
		"2.3-00000000 to 2.3-000":  func(s *section) { s.view.Hash = 1 << 40 },
		"view falls from 2.3":      func(s *section) { s.view.Origin, s.view.Number = 1, 4 },
		"sent falls":               func(s *section) { s.sent = 2 },
		"promise falls":            func(s *section) { s.promise.Time = 4 },
		"barrier falls":            func(s *section) { s.barrier.Time = 3 },
		"promised ballot falls":    func(s *section) { s.promised = ballot{1, 9} },
		"accepted ballot falls":    func(s *section) { s.accepted = ballot{} },
		"no longer wedged":         func(s *section) { s.flags = flagMember },
		"while wedged":             func(s *section) { s.sent = 4 },
		"received falls":           func(s *section) { s.received = []uint64{3, 2} },
		"received lists 2 members": func(s *section) { s.received = nil },
	} {
		s := old
		f(&s)
		if err := s.checkAfter(&old); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestSavedStateIsRestoredAndCorruptionDetected: a saved state is read back; a damaged one is refused.
func TestSavedStateIsRestoredAndCorruptionDetected(t *testing.T) {
	w := settledWorld(t, 3)
	olderValue(t, w)
	disk := w.nodes[memberC].disk
	c, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, disk)
	if err != nil {
		t.Fatal(err)
	}
	was, err := parseState(disk)
	if err != nil || was.votesLost || c.viewID != was.view.ID() || c.savedVotes.promised != was.votes.promised || c.savedVotes.accepted != was.votes.accepted {
		t.Errorf("%+v, want %+v; %v", c.savedVotes, was, err)
	}
	for n := range disk {
		bad := bytes.Clone(disk)
		bad[n] ^= 4
		if _, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, bad); !errors.Is(err, ErrState) {
			t.Errorf("byte %d of %d is damaged: %v", n, len(disk), err)
		}
		if _, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, disk[:n]); !errors.Is(err, ErrState) {
			t.Errorf("%d of %d bytes: %v", n, len(disk), err)
		}
	}
}

// TestMemberWithLostDiskDoesNotVoteUntilItRejoins: a member that ran before and has lost its disk does not vote until a view contains
// it.
func TestMemberWithLostDiskDoesNotVoteUntilItRejoins(t *testing.T) {
	w := settledWorld(t, 3)
	w.nodes[memberC].disk = nil
	w.crash(memberC, true)
	c := w.nodes[memberC].core
	if c.mayVote() || c.propose(0) {
		t.Error("it votes")
	}
	if w.settle(); w.err != nil {
		t.Fatal(w.err)
	}
	if c := w.nodes[memberC].core; c.rank < 0 || !c.mayVote() {
		t.Errorf("%v at %d, votes: %v", c.self, c.rank, c.mayVote())
	}
}

func FuzzSection(f *testing.F) {
	w := newWorld(3, budget{})
	w.settle()
	for _, n := range w.nodes {
		raw, _ := fabric.FindSection([]byte(n.row), fabric.SectionBarrier)
		f.Add(raw.Value)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		raw := fabric.Section{ID: fabric.SectionBarrier, Version: sectionVersion, Value: b}
		s, err := parseSection(&raw)
		if err != nil {
			return
		}
		again, _ := fabric.FindSection(s.append(nil), fabric.SectionBarrier)
		if !bytes.Equal(again.Value, b) {
			t.Errorf("%x is read as %+v, which is %x", b, s, again.Value)
		}
		if s.is(flagValue) {
			_, _ = parseValue(s.value, w.nodes[0].core.view)
		}
		c := w.nodes[0].core.clone()
		_ = c.Row(2, 1<<40, &raw)
		_, _ = c.AnyBlocks(), c.Blocks(3)
		_, _ = c.Frame(c.view.Members[2], c.viewID, 1, fabric.Timestamp{Time: math.MaxInt64})
		c.Take()
	})
}

// TestImpossibleRowsAreRejected: rows that parse, and would do harm, are refused.
func TestImpossibleRowsAreRejected(t *testing.T) {
	for name, change := range map[string]func(*section){
		"a cut of nobody":             func(s *section) { s.flags, s.promised = s.flags|flagLeads|flagCut, ballot{1, 3} },
		"a round after which is none": func(s *section) { s.flags, s.promised = s.flags|flagLeads, ballot{math.MaxUint32, 3} },
	} {
		w := settledWorld(t, 3)
		raw, _ := fabric.FindSection([]byte(w.nodes[memberC].row), fabric.SectionBarrier)
		s, err := parseSection(&raw)
		if err != nil {
			t.Fatal(err)
		}
		change(s)
		bad, _ := fabric.FindSection(s.append(nil), fabric.SectionBarrier)
		if err := w.nodes[memberA].core.Row(3, w.nodes[memberC].core.self.Incarnation, &bad); !errors.Is(err, ErrRow) {
			t.Errorf("%s: %v", name, err)
		}
		if w.settle(); w.err != nil {
			t.Errorf("%s: %v", name, w.err)
		}
	}
}

func parseSection(raw *fabric.Section) (*section, error) {
	s := &section{}
	err := s.parse(raw)
	s.raw = nil // scratch
	return s, err
}

// TestParseClearsReusedSection: a section that is parsed into used memory keeps nothing of what was there.
func TestParseClearsReusedSection(t *testing.T) {
	first := &section{generation: 1, flags: flagMember | flagLeads | flagCut | flagValue, promised: ballot{1, 1}, accepted: ballot{1, 1}, received: []uint64{1, 2, 3}, cut: []uint64{4, 5, 6}, value: []byte("value"), excluded: 1}
	second := &section{generation: 2, flags: flagMember, received: []uint64{7}}
	var s section
	for _, want := range []*section{first, second, first} {
		raw, _ := fabric.FindSection(want.append(nil), fabric.SectionBarrier)
		if err := s.parse(&raw); err != nil {
			t.Fatal(err)
		}
		clear(raw.Value) // it is the caller's
		if !bytes.Equal(s.append(nil), want.append(nil)) {
			t.Errorf("%+v, want %+v", s, *want)
		}
	}
}

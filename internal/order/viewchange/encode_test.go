package viewchange

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/base/sectionid"
)

func instances(ls ...Instance) []Instance { return ls }

// sampleViews returns a view and several possible successors.
func sampleViews() (previous *View, next map[string]*View) {
	cfg := Config{Epoch: 3, Voters: []fabric.MemberID{1, 2, 5}, Learners: []fabric.MemberID{9}}
	a, b, e := Instance{1, 0xa, 1}, Instance{2, 0xb, 7}, Instance{5, math.MaxUint64, 1}
	previous = &View{
		Origin:       2,
		Number:       6,
		PreviousHash: 0x1234,
		Config:       cfg,
		Members:      instances(a, b, e),
		Since:        []uint64{3, 6, 1},
		Cuts:         []uint64{1, 2},
		Floor:        fabric.Timestamp{Time: 5, Logical: 2},
	}
	like := func(members []Instance, cfg Config) *View {
		v := &View{
			Origin:       2,
			Number:       7,
			PreviousHash: previous.hash(),
			Config:       cfg,
			Members:      members,
			Cuts:         []uint64{7, 1 << 40, 0},
			Floor:        fabric.Timestamp{Time: -4, Logical: math.MaxUint32},
		}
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
		"member leaves":         like(instances(a, e), cfg),
		"member restarts":       like(instances(a, Instance{2, 0xc, 1}, e), cfg),
		"all instances are new": like(instances(Instance{1, 0xe, 1}, Instance{5, 0xf, 2}), cfg),
		"configuration changes": like(instances(a, b, e, Instance{7, 1, 1}), joint),
	}
}

func TestViewRoundTrip(t *testing.T) {
	previous, next := sampleViews()
	next["first"] = &View{Origin: 3, Config: previous.Config}
	for name, v := range next {
		b := AppendView(nil, v)
		got, err := ParseView(b)
		if err != nil || !reflect.DeepEqual(got, v) || got.ID() != v.ID() {
			t.Errorf("%s: ParseView() = %+v, %v, want %+v", name, got, err, v)
		}
		for n := range b {
			if _, err := ParseView(b[:n]); !errors.Is(err, ErrView) {
				t.Errorf("%s: parsing %d of %d bytes returned %v, want ErrView", name, n, len(b), err)
			}
		}
		if _, err := ParseView(append(bytes.Clone(b), 0)); !errors.Is(err, ErrView) {
			t.Errorf("%s: parsing with a trailing byte returned %v, want ErrView", name, err)
		}
		if name == "first" {
			continue
		}
		value := appendValue(nil, v, previous)
		if got, err := parseValue(value, previous); err != nil || !reflect.DeepEqual(got, v) {
			t.Errorf("%s: parseValue() = %+v, %v, want %+v", name, got, err, v)
		}
		if len(value) >= len(b) {
			t.Errorf("%s: the difference takes %d bytes, want less than the full encoding's %d", name, len(value), len(b))
		}
		for n := range value {
			if _, err := parseValue(value[:n], previous); !errors.Is(err, ErrView) {
				t.Errorf("%s: parseValue of %d of %d bytes returned %v, want ErrView", name, n, len(value), err)
			}
		}
	}
}

func TestViewHashCoversEveryField(t *testing.T) {
	previous, next := sampleViews()
	seen := map[uint64]string{previous.hash(): "former"}
	change := func(name string, f func(*View)) {
		c := *next["member leaves"]
		f(&c)
		if was, ok := seen[c.hash()]; ok {
			t.Errorf("changing %s gives the same hash as %s", name, was)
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

// setMembers replaces the members of v.
func setMembers(v *View, members ...Instance) {
	v.Members, v.Since = members, nil
	for range members {
		v.Since = append(v.Since, 1)
	}
}

// Each invalid view must be rejected with an error that names the reason.
func TestInvalidViewsAreRejected(t *testing.T) {
	for want, f := range map[string]func(*View){
		"no voters":                        func(v *View) { v.Config.Voters = nil },
		"configuration IDs are not sorted": func(v *View) { v.Config.Voters = []fabric.MemberID{2, 1, 5} },
		"member ID 0":                      func(v *View) { v.Config.Voters = []fabric.MemberID{0, 1, 5} },
		"not sorted":                       func(v *View) { setMembers(v, v.Members[1], v.Members[0]) },
		"is not a voter":                   func(v *View) { setMembers(v, append(instances(v.Members...), Instance{9, 1, 1})...) },
		"invalid generation number":        func(v *View) { setMembers(v, v.Members[0], Instance{5, 1, 0}) },
		"1 members are not a majority":     func(v *View) { setMembers(v, v.Members[0]) },
		"(number 0) must contain only":     func(v *View) { v.Number = 0 },
		"epoch 4 is later":                 func(v *View) { v.Origin = 4 },
		"members exceed the limit":         func(v *View) { v.Config.Voters = manyIDs(MaxMembers + 1) },
		"0 members are not a majority":     func(v *View) { setMembers(v) },
		"joined in view 0":                 func(v *View) { v.Since[1] = 0 },
		"joined in view 8":                 func(v *View) { v.Since[0] = 8 },
	} {
		_, next := sampleViews()
		v := next["member leaves"]
		f(v)
		if err := v.validate(); !errors.Is(err, ErrView) || !strings.Contains(err.Error(), want) {
			t.Errorf("validate() = %v, want ErrView containing %q", err, want)
		}
		if _, err := ParseView(AppendView(nil, v)); err == nil {
			t.Errorf("%s: ParseView accepted the view", want)
		}
	}
}

func manyIDs(n int) (ids []fabric.MemberID) {
	for i := range n {
		ids = append(ids, fabric.MemberID(i+1)<<40)
	}
	return ids
}

// In a group of the maximum size, the membership section must fit in one row together with
// the raft and election sections, even if all members join at once.
func TestEncodedStateOfLargestGroupFitsSizeLimit(t *testing.T) {
	cfg := Config{Epoch: 1, Voters: manyIDs(MaxMembers)}
	previous := &View{Config: cfg}
	next := &View{
		Number:       1,
		PreviousHash: previous.hash(),
		Config:       cfg,
		Floor:        fabric.Timestamp{Time: math.MaxInt64, Logical: math.MaxUint32},
	}
	counts := make([]uint64, MaxMembers)
	for i, id := range cfg.Voters {
		next.Members, next.Since = append(next.Members, Instance{id, math.MaxUint64, 127}), append(next.Since, 1)
		counts[i] = 1 << 34
	}
	joins := section{
		view:       previous.ID(),
		generation: 1,
		flags:      flagValue,
		accepted:   ballot{1, 1},
		promised:   ballot{1, 1},
		value:      appendValue(nil, next, previous),
	}
	after := &View{Number: 2, PreviousHash: next.hash(), Config: cfg, Members: next.Members, Since: next.Since, Cuts: counts}
	stays := section{view: next.ID(), generation: 1, flags: flagMember | flagValue | flagLeads, accepted: ballot{2, 1},
		promised: ballot{2, 1},
		received: counts, value: appendValue(nil, after, next)}
	cuts := section{
		view:       next.ID(),
		generation: 1,
		flags:      flagMember | flagCut | flagLeads,
		promised:   ballot{2, 1},
		received:   counts,
		cut:        counts,
	}
	// Another large case: a member is added through a joint configuration, and the row
	// holds both the view accepted in an older ballot and the frame counts of a newer ballot.
	few := Config{Epoch: 1, Voters: cfg.Voters[1:]}
	was := &View{Number: 1, Config: few, Members: next.Members[1:], Since: next.Since[1:]}
	more := &View{
		Number:       2,
		PreviousHash: was.hash(),
		Config:       Config{Epoch: 2, Voters: cfg.Voters, Outgoing: few.Voters},
		Members:      next.Members,
		Since:        next.Since,
		Floor:        next.Floor,
	}
	for range few.Voters {
		more.Cuts = append(more.Cuts, 1<<14-1)
	}
	grows := section{view: was.ID(), generation: 1, flags: flagMember | flagValue | flagCut | flagLeads,
		accepted: ballot{1, 1}, promised: ballot{2, 1},
		received: more.Cuts, cut: more.Cuts, value: appendValue(nil, more, was)}
	for name, s := range map[string]section{"all join": joins, "all stay": stays, "cut": cuts, "grows": grows} {
		const others = 64 + 8 + 120 + 8*MaxMembers // bytes used by the raft and election sections
		if n := len(s.append(nil)); n+others > fabric.MaxRowSections {
			t.Errorf("%s: the section takes %d bytes, but only %d are available", name, n, fabric.MaxRowSections-others)
		}
	}
}

func TestMembershipStateEncodingRoundTrips(t *testing.T) {
	s := section{
		view: ViewID{2, 3, 99}, generation: 2, flags: flagMember | flagWedged | flagCut | flagValue | flagLeads, sent: 7,
		promise:  fabric.Timestamp{Time: 1, Logical: 2},
		promised: ballot{5, 6},
		accepted: ballot{5, 5},
		barrier:  fabric.Timestamp{Time: 3, Logical: 4},
		highest:  fabric.Timestamp{Time: 5, Logical: 6},
		hears:    5,
		suspects: 2,
		excluded: 4,
		received: []uint64{1, 2, 300},
		cut:      []uint64{1, 2, 301},
		value:    []byte("value"),
	}
	b := s.append(nil)
	raw, ok := fabric.FindSection(b, sectionid.Barrier)
	if !ok {
		t.Fatal("the row has no barrier section")
	}
	got, err := parseSection(&raw)
	if err != nil || !reflect.DeepEqual(*got, s) {
		t.Errorf("parseSection() = %+v, %v\nwant %+v", got, err, s)
	}
	for n := range raw.Value[:sectionFixedLen+4] {
		cut := raw
		cut.Value = raw.Value[:n]
		if _, err := parseSection(&cut); err == nil {
			t.Errorf("parseSection accepted a section truncated to %d bytes", n)
		}
	}
	for name, f := range map[string]func(*section){
		"no generation":                    func(s *section) { s.generation = 0 },
		"accepted above promised":          func(s *section) { s.accepted.round = 9 },
		"value without an accepted ballot": func(s *section) { s.accepted = ballot{} },
		"an unknown flag":                  func(s *section) { s.flags |= 1 << 20 },
		"exclusions without leading":       func(s *section) { s.flags &^= flagLeads },
		"received list from a non-member":  func(s *section) { s.flags &^= flagMember },
	} {
		bad := s
		f(&bad)
		raw, _ := fabric.FindSection(bad.append(nil), sectionid.Barrier)
		if _, err := parseSection(&raw); err == nil {
			t.Errorf("%s: parseSection accepted the section", name)
		}
	}
}

func TestPeerStateThatMovesBackwardsIsRejected(t *testing.T) {
	old := section{view: ViewID{2, 3, 9}, generation: 1, flags: flagMember | flagWedged, sent: 3,
		promise: fabric.Timestamp{Time: 5}, barrier: fabric.Timestamp{Time: 4},
		promised: ballot{2, 2}, accepted: ballot{2, 1}, received: []uint64{3, 3}}
	if err := old.checkAfter(&old); err != nil {
		t.Fatal(err)
	}
	for want, f := range map[string]func(*section){
		"view decreased":              func(s *section) { s.view.Number = 2 },
		"2.3-00000000 to 2.3-000":     func(s *section) { s.view.Hash = 1 << 40 },
		"view decreased from 2.3":     func(s *section) { s.view.Origin, s.view.Number = 1, 4 },
		"sent decreased":              func(s *section) { s.sent = 2 },
		"promise decreased":           func(s *section) { s.promise.Time = 4 },
		"barrier decreased":           func(s *section) { s.barrier.Time = 3 },
		"promised ballot decreased":   func(s *section) { s.promised = ballot{1, 9} },
		"accepted ballot decreased":   func(s *section) { s.accepted = ballot{} },
		"withdrew from a view change": func(s *section) { s.flags = flagMember },
		"during a view change":        func(s *section) { s.sent = 4 },
		"received decreased":          func(s *section) { s.received = []uint64{3, 2} },
		"changed from 2 to 0":         func(s *section) { s.received = nil },
	} {
		s := old
		f(&s)
		if err := s.checkAfter(&old); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("checkAfter() = %v, want an error containing %q", err, want)
		}
	}
}

func TestSavedStateIsRestoredAndCorruptionDetected(t *testing.T) {
	w := replay(t, "competing_ballots.txt", nil)
	disk := w.nodes[memberC].disk
	c, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, disk)
	if err != nil {
		t.Fatal(err)
	}
	was, err := parseState(disk)
	if err != nil {
		t.Fatal(err)
	}
	if was.votesLost {
		t.Error("the saved state has lost its votes")
	}
	if c.viewID != was.view.ID() {
		t.Errorf("restored view = %v, want %v", c.viewID, was.view.ID())
	}
	if got, want := c.savedVotes.promised, was.votes.promised; got != want {
		t.Errorf("restored promise = %+v, want %+v", got, want)
	}
	if got, want := c.savedVotes.accepted, was.votes.accepted; got != want {
		t.Errorf("restored accepted ballot = %+v, want %+v", got, want)
	}

	for n := range disk {
		bad := bytes.Clone(disk)
		bad[n] ^= 4
		want := ErrState
		if n == len(stateMagic)-1 {
			want = format.ErrLater
		}
		if _, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, bad); !errors.Is(err, want) {
			t.Errorf("New with byte %d of %d corrupted returned %v, want %v", n, len(disk), err, want)
		}
		if _, err := New(Settings{Self: 3, Incarnation: 77, Config: w.configs[0]}, disk[:n]); !errors.Is(err, ErrState) {
			t.Errorf("New with %d of %d bytes returned %v, want ErrState", n, len(disk), err)
		}
	}
}

func TestMemberWithLostDiskDoesNotVoteUntilItRejoins(t *testing.T) {
	w := settledWorld(t, 3)
	w.nodes[memberC].disk = nil
	w.crash(memberC, true)
	c := w.nodes[memberC].core
	if c.mayVote() || c.propose(0) {
		t.Error("the member votes after losing its disk")
	}
	if w.settle(); w.err != nil {
		t.Fatal(w.err)
	}
	if c := w.nodes[memberC].core; c.rank < 0 || !c.mayVote() {
		t.Errorf("%v has rank %d and mayVote() = %v, want a voting member of the view", c.self, c.rank, c.mayVote())
	}
}

func FuzzMembershipStateParsing(f *testing.F) {
	w := newWorld(3, budget{})
	w.settle()
	for _, n := range w.nodes {
		raw, _ := fabric.FindSection([]byte(n.row), sectionid.Barrier)
		f.Add(raw.Value)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		raw := fabric.Section{ID: sectionid.Barrier, Version: sectionVersion, Value: b}
		s, err := parseSection(&raw)
		if err != nil {
			return
		}
		again, _ := fabric.FindSection(s.append(nil), sectionid.Barrier)
		if !bytes.Equal(again.Value, b) {
			t.Errorf("%x decoded as %+v, which re-encodes as %x", b, s, again.Value)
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

// These rows from a peer are well formed, but accepting them would harm the group.
func TestWellFormedButImpossiblePeerStateIsRejected(t *testing.T) {
	for name, change := range map[string]func(*section){
		"empty cut":     func(s *section) { s.flags, s.promised = s.flags|flagLeads|flagCut, ballot{1, 3} },
		"maximum round": func(s *section) { s.flags, s.promised = s.flags|flagLeads, ballot{math.MaxUint32, 3} },
	} {
		w := settledWorld(t, 3)
		raw, _ := fabric.FindSection([]byte(w.nodes[memberC].row), sectionid.Barrier)
		s, err := parseSection(&raw)
		if err != nil {
			t.Fatal(err)
		}
		change(s)
		bad, _ := fabric.FindSection(s.append(nil), sectionid.Barrier)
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
	s.raw = nil // Callers compare only the decoded fields.
	return s, err
}

func TestParseClearsReusedDestination(t *testing.T) {
	first := &section{
		generation: 1,
		flags:      flagMember | flagLeads | flagCut | flagValue,
		promised:   ballot{1, 1},
		accepted:   ballot{1, 1},
		received:   []uint64{1, 2, 3},
		cut:        []uint64{4, 5, 6},
		value:      []byte("value"),
		excluded:   1,
	}
	second := &section{generation: 2, flags: flagMember, received: []uint64{7}}
	var s section
	for _, want := range []*section{first, second, first} {
		raw, _ := fabric.FindSection(want.append(nil), sectionid.Barrier)
		if err := s.parse(&raw); err != nil {
			t.Fatal(err)
		}
		clear(raw.Value) // The parsed state must not alias the input.
		if !bytes.Equal(s.append(nil), want.append(nil)) {
			t.Errorf("parsed %+v, want %+v", s, *want)
		}
	}
}

func FuzzParseView(f *testing.F) {
	w := newWorld(3, budget{})
	w.settle()
	f.Add(AppendView(nil, w.nodes[0].core.view))

	f.Fuzz(func(t *testing.T, b []byte) {
		v, err := ParseView(b)
		if err != nil {
			return
		}
		if _, err := ParseView(AppendView(nil, v)); err != nil {
			t.Errorf("%x decodes to %+v, whose encoding is invalid: %v", b, v, err)
		}
	})
}

package orderlog

import (
	"bytes"
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// wantComparison checks what m concludes from the row of peer.
func wantComparison(t *testing.T, m, peer *member, want Comparison) {
	t.Helper()
	if got, err := m.Compare(peer.AppendSection(nil)); err != nil || got != want {
		t.Errorf("Compare() = %+v, %v, want %+v", got, err, want)
	}
}

func TestCompareUsesPeersConfirmedPosition(t *testing.T) {
	// The peer has delivered a, b and c, and confirmed the first two.
	for _, tc := range []struct {
		name      string
		delivered []string
		want      Comparison
	}{
		{name: "the same frames", delivered: []string{"a", "b"}, want: Comparison{Frames: 2}},
		{name: "more frames", delivered: []string{"a", "b", "c", "d"}, want: Comparison{Frames: 2}},
		{name: "too few frames", delivered: []string{"x"}},
		{name: "another unconfirmed frame", delivered: []string{"a", "b", "x"}, want: Comparison{Frames: 2}},
		{name: "another first frame", delivered: []string{"x", "b"}, want: Comparison{Frames: 2, Differs: true}},
		{name: "another order", delivered: []string{"b", "a"}, want: Comparison{Frames: 2, Differs: true}},
		{name: "a skipped frame", delivered: []string{"a", "c"}, want: Comparison{Frames: 2, Differs: true}},
		{name: "a repeated frame", delivered: []string{"a", "a", "b"}, want: Comparison{Frames: 2, Differs: true}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			peer := newMember()
			peer.deliver("a", "b", "c")
			peer.confirm(2)

			m := newMember()
			m.deliver(tc.delivered...)
			wantComparison(t, m, peer, tc.want)
		})
	}
}

func TestCompareIgnoresPositionsOfAnotherView(t *testing.T) {
	peer := newMember()
	peer.deliver("a")
	peer.confirm(1)

	m := newMember()
	m.stay(2)
	m.deliver("x")
	m.confirm(1)
	wantComparison(t, m, peer, Comparison{})
	wantComparison(t, peer, m, Comparison{})
}

func TestCompareIgnoresPositionThatIsNoLongerKept(t *testing.T) {
	peer := newMember()
	peer.deliver("a")
	peer.confirm(1)

	m := newMember()
	m.deliver(slices.Repeat([]string{"a"}, maxFrames)...)
	wantComparison(t, m, peer, Comparison{Frames: 1})

	m.deliver("a")
	wantComparison(t, m, peer, Comparison{})

	m.confirm(maxFrames + 1)
	wantComparison(t, m, m, Comparison{Frames: maxFrames + 1})
}

// The last frames of a view are confirmed only by its end, and no row of that view shows them.
func TestCompareChecksPreviousViewIfBothMembersStayed(t *testing.T) {
	stay := func(m *member) { m.stay(2) }
	differs := Comparison{PreviousDiffers: true}

	// The peer has delivered a and b in view 1, and stayed.
	for _, tc := range []struct {
		name      string
		delivered []string
		next      func(*member)
		want      Comparison
	}{
		{name: "the same frames", delivered: []string{"a", "b"}, next: stay},
		{name: "another frame", delivered: []string{"a", "x"}, next: stay, want: differs},
		{name: "fewer frames", delivered: []string{"a"}, next: stay, want: differs},
		{name: "no frames", next: stay, want: differs},
		{name: "it left", delivered: []string{"a", "x"}, next: func(m *member) { m.leave(2) }},
		{name: "it joined again", delivered: []string{"a", "x"}, next: func(m *member) { m.join(2) }},
		{
			name:      "it is one view ahead",
			delivered: []string{"a", "b"},
			next: func(m *member) {
				m.stay(2)
				m.stay(3)
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			peer := newMember()
			peer.deliver("a", "b")
			peer.stay(2)

			m := newMember()
			m.deliver(tc.delivered...)
			tc.next(m)
			wantComparison(t, m, peer, tc.want)
			wantComparison(t, peer, m, tc.want)
		})
	}
}

func TestMemberOutsideViewPublishesNoPosition(t *testing.T) {
	m := newMember()
	m.deliver("a")
	m.stay(2)
	m.deliver("b")
	m.confirm(1)
	m.leave(3)

	if got, want := m.AppendSection(nil), New().AppendSection(nil); !bytes.Equal(got, want) {
		t.Errorf("the section is %x, want %x", got, want)
	}
}

func TestCompareAcceptsLaterFormatsAndRefusesShortSection(t *testing.T) {
	m := newMember()
	m.deliver("a")
	m.confirm(1)

	row := m.AppendSection(nil)
	if len(row) != SectionLen {
		t.Errorf("the section has %d bytes, but SectionLen is %d", len(row), SectionLen)
	}
	value := slices.Clip(row[fabric.SectionHeaderLen:])

	for _, tc := range []struct {
		name    string
		section fabric.Section
		want    Comparison
		fails   bool
	}{
		{name: "another section", section: fabric.Section{ID: sectionid.Program, Version: 3, Value: value}},
		{name: "SHA-256 digests", section: fabric.Section{ID: sectionid.Digest, Version: 2, Value: value}},
		{
			name:    "a longer value",
			section: fabric.Section{ID: sectionid.Digest, Version: 3, Value: append(value, 7)},
			want:    Comparison{Frames: 1},
		},
		{
			name:    "a shorter value",
			section: fabric.Section{ID: sectionid.Digest, Version: 3, Value: value[:len(value)-1]},
			fails:   true,
		},
	} {
		got, err := m.Compare(fabric.AppendSection(nil, tc.section))
		if got != tc.want || (err != nil) != tc.fails {
			t.Errorf("%s: Compare() = %+v, %v, want %+v and failure = %v", tc.name, got, err, tc.want, tc.fails)
		}
	}
}

// FuzzCompare checks that no row makes Compare panic, change the Log or report a position that does
// not exist.
func FuzzCompare(f *testing.F) {
	m := newMember()
	f.Add(m.AppendSection(nil))
	m.deliver("a")
	m.stay(2)
	m.deliver("b", "c")
	m.confirm(1)
	own := m.AppendSection(nil)
	f.Add(own)
	f.Add(fabric.AppendSection(nil, fabric.Section{ID: sectionid.Digest, Version: sectionVersion}))

	f.Fuzz(func(t *testing.T, sections []byte) {
		c, err := m.Compare(sections)
		if err != nil && c != (Comparison{}) {
			t.Errorf("Compare() = %+v together with the error %q", c, err)
		}
		if c.Frames > 2 || (c.Differs && c.Frames == 0) {
			t.Errorf("Compare() = %+v, but the member has delivered 2 frames", c)
		}
		if !bytes.Equal(m.AppendSection(nil), own) {
			t.Error("Compare changed the member's own section")
		}
	})
}

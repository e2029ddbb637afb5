package fabric_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/raftdv/dv/fabric"
)

func TestMemberStateRowSurvivesEncodingAndDecoding(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u64 := rapid.Uint64()
		r := fabric.Row{
			Owner: fabric.MemberID(u64.Draw(t, "owner")), Incarnation: u64.Draw(t, "incarnation"), Version: u64.Draw(t, "version"),
			Sections: sections().Draw(t, "sections"),
		}
		b := fabric.AppendRow([]byte("before"), &r)[6:]
		got, err := fabric.ParseRow(b)
		if err != nil {
			t.Fatalf("ParseRow() of %+v: %v", r, err)
		}
		if diff := cmp.Diff(r, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("decoded row differs (-want +got):\n%s", diff)
		}
		if !within(got.Sections, b) {
			t.Fatal("Sections does not alias the input, or has spare capacity")
		}
		var again []byte
		if err := fabric.RangeSections(got.Sections, func(s fabric.Section) bool {
			found, ok := fabric.FindSection(got.Sections, s.ID)
			if !ok {
				t.Fatalf("FindSection() did not find section %d", s.ID)
			}
			if found.Version != s.Version {
				t.Fatalf("section %d: FindSection() returned version %d, want %d", s.ID, found.Version, s.Version)
			}
			if !bytes.Equal(found.Value, s.Value) {
				t.Fatalf("section %d: FindSection() returned the value %x, want %x", s.ID, found.Value, s.Value)
			}
			if !within(s.Value, b) {
				t.Fatalf("section %d: Value does not alias the input, or has spare capacity", s.ID)
			}
			again = fabric.AppendSection(again, s)
			return true
		}); err != nil || !bytes.Equal(again, r.Sections) {
			t.Fatalf("RangeSections() = %v; sections %x were re-encoded as %x", err, r.Sections, again)
		}
	})
}

func TestStateUpdatesAreOrderedByIncarnationThenVersion(t *testing.T) {
	// These versions of a member's state are ordered from oldest to newest.
	rows := []fabric.Row{
		{}, {Version: 1}, {Version: 1<<64 - 1}, {Incarnation: 1}, {Incarnation: 1, Version: 7},
		{Incarnation: 2, Version: 3}, {Incarnation: 1<<64 - 1}, {Incarnation: 1<<64 - 1, Version: 1<<64 - 1},
	}
	for i := range rows {
		for j := range rows {
			if got := rows[i].Newer(&rows[j]); got != (i > j) {
				t.Errorf("%+v.Newer(%+v) = %v", rows[i], rows[j], got)
			}
		}
	}
}

func section(id uint16, value string) []byte {
	return fabric.AppendSection(nil, fabric.Section{ID: id, Value: []byte(value)})
}

// malformedSections returns lists of ID-length-value records (row sections) that end in invalid
// bytes. If a list starts with ID 1, its first section is valid.
func malformedSections() map[string][]byte {
	return map[string][]byte{
		"1 byte":                   {1},
		"7 bytes":                  make([]byte, 7),
		"truncated value":          section(2, "value")[:12],
		"value far too long":       {2, 0, 0, 0, 0xff, 0xff, 0xff, 0xff},
		"value of 2 GiB":           {2, 0, 0, 0, 0, 0, 0, 0x80},
		"rest":                     append(section(1, "a"), 0),
		"truncated second section": append(section(1, "a"), section(2, "b")[:8]...),
	}
}

func TestStateUpdateWithTruncatedOrUnsortedSectionsIsRejected(t *testing.T) {
	all := func(fabric.Section) bool { return true }
	for name, b := range malformedSections() {
		if err := fabric.RangeSections(b, all); !errors.Is(err, fabric.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
		if s, ok := fabric.FindSection(b, 2); ok {
			t.Errorf("%s: FindSection() returned the malformed section %+v", name, s)
		}
		_, first := fabric.FindSection(b, 1)
		if want := len(b) > 8 && b[0] == 1; first != want {
			t.Errorf("%s: FindSection(1) = %v, want the opposite", name, first)
		}
		r := fabric.Row{Owner: 1, Sections: b}
		if got, err := fabric.ParseRow(fabric.AppendRow(nil, &r)); !errors.Is(err, fabric.ErrMalformed) || got.Owner != 0 {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	for name, b := range map[string][]byte{
		"twice":   append(section(1, "a"), section(1, "b")...),
		"falling": append(section(2, "a"), section(1, "b")...),
		"0 twice": make([]byte, 16),
	} {
		if err := fabric.RangeSections(b, all); !errors.Is(err, fabric.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRangeSectionsStopsWhenVisitReturnsFalse(t *testing.T) {
	b, n := append(section(1, "a"), section(2, "b")...), 0
	if err := fabric.RangeSections(b, func(fabric.Section) bool { n++; return false }); err != nil || n != 1 {
		t.Errorf("RangeSections() = %v after %d sections, want nil after 1", err, n)
	}
	if _, ok := fabric.FindSection(nil, 0); ok {
		t.Error("FindSection found a section in empty input")
	}
}

func TestParseRowRejectsInvalidRows(t *testing.T) {
	largest := fabric.Row{Owner: 1, Sections: section(1, string(make([]byte, fabric.MaxRowSections-8)))}
	b := fabric.AppendRow(nil, &largest)
	if _, err := fabric.ParseRow(b); err != nil {
		t.Fatal(err)
	}
	larger := binary.LittleEndian.AppendUint32(append(bytes.Clone(b), make([]byte, 4)...)[:24:24], fabric.MaxRowSections+8)
	larger = append(larger, 0, 0, 0, 0)
	larger = append(larger, section(1, string(make([]byte, fabric.MaxRowSections)))...)
	for name, b := range map[string][]byte{
		"empty": nil, "truncated header": b[:31], "truncated sections": b[:len(b)-1], "rest": append(bytes.Clone(b), 0),
		"reserved bytes":     overwritten(b, 28, 1),
		"last reserved byte": overwritten(b, 31, 0x80),
		"length 0":           overwritten(b, 24, 0, 0),
		"large":              larger,
	} {
		if got, err := fabric.ParseRow(b); !errors.Is(err, fabric.ErrMalformed) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	largest.Sections = make([]byte, fabric.MaxRowSections+1)
	if !panics(func() { fabric.AppendRow(nil, &largest) }) {
		t.Error("AppendRow did not panic on an oversized row")
	}
}

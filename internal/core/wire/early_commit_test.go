package wire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// The encoding must not change, because members running other versions read it.
func TestEarlyCommitEncodingMatchesGoldenBytes(t *testing.T) {
	s := EarlyCommitSection{
		ClientWaiting: true,
		Disk:          DiskLog{Term: 2, First: 3, Index: 4, LastConfChange: 1},
		Committable:   4,
		Committed:     3,
		ReadSeq:       5,
		PeerReads:     []ReadRequest{{0xa1, 6, 7}},
	}
	b := func(n ...byte) (all []byte) {
		for _, v := range n {
			all = append(all, v, 0, 0, 0, 0, 0, 0, 0)
		}
		return all
	}
	want := append([]byte{4, 0, 2, 0, 88, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0}, b(2, 3, 4, 1, 4, 5, 0xa1, 6, 7, 3)...)
	got := s.AppendSection(nil)
	if !bytes.Equal(got, want) {
		t.Errorf("section is %x, want %x", got, want)
	}
	var read EarlyCommitSection
	if ok, err := read.Parse(got); !ok || err != nil || !reflect.DeepEqual(read, s) {
		t.Errorf("Parse() produced %+v and returned %v, %v; want the original section", read, ok, err)
	}

	first := append([]byte{4, 0, 1, 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0}, b(2, 3, 4, 1, 4, 5, 0xa1, 6, 7)...)
	s.Committed = 0
	if ok, err := read.Parse(first); !ok || err != nil || !reflect.DeepEqual(read, s) {
		t.Errorf("Parse() of version 1 produced %+v and returned %v, %v; want %+v", read, ok, err, s)
	}
}

func TestEarlyCommitParserRejectsMalformedInput(t *testing.T) {
	good := EarlyCommitSection{Disk: DiskLog{Term: 2, First: 3, Index: 4}, PeerReads: []ReadRequest{{1, 1, 1}}}
	value := good.AppendSection(nil)[fabric.SectionHeaderLen:]
	parse := func(version uint16, change func(b []byte) []byte) (bool, error) {
		b := change(bytes.Clone(value))
		return new(EarlyCommitSection).Parse(fabric.AppendSection(nil, fabric.Section{
			ID:      sectionid.EarlyCommit,
			Version: version,
			Value:   b,
		}))
	}
	set := func(at int, v byte) func([]byte) []byte {
		return func(b []byte) []byte { b[at] = v; return b }
	}
	same := func(b []byte) []byte { return b }
	more := func(b []byte) []byte { return append(b, 1) }
	for what, change := range map[string]func([]byte) []byte{
		"short": func(b []byte) []byte { return b[:20] }, "more": more, "an unknown flag": set(0, 2),
		"count exceeds the read requests present": set(4, 2),
		"first index above last index":            set(16, 9),
		"log position without a term":             set(8, 0),
		"committable index above last index":      set(40, 9),
		"commit index above last index":           set(80, 9),
		"no commit index":                         func(b []byte) []byte { return b[:80] },
	} {
		if ok, err := parse(earlyVersion, change); ok || err == nil {
			t.Errorf("%s: Parse accepted the section, want an error", what)
		}
	}
	if ok, err := parse(0, same); ok || err == nil {
		t.Error("Parse accepted version 0")
	}
	if ok, err := parse(earlyVersion+1, more); !ok || err != nil {
		t.Errorf("Parse rejected a later version: %v", err)
	}
	if ok, err := new(EarlyCommitSection).Parse(nil); ok || err != nil {
		t.Errorf("Parse(nil) = %v, %v, want false, nil", ok, err)
	}
}

// Every input that Parse accepts must re-encode to the same bytes.
func FuzzEarlyCommitEncodingIsCanonical(f *testing.F) {
	for _, s := range []EarlyCommitSection{
		{},
		{ClientWaiting: true, Disk: DiskLog{2, 3, 4, 1}, ReadSeq: 5, PeerReads: []ReadRequest{{1, 2, 3}, {4, 5, 6}}},
	} {
		f.Add(s.AppendSection(nil)[fabric.SectionHeaderLen:])
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		row := fabric.AppendSection(nil, fabric.Section{ID: sectionid.EarlyCommit, Version: earlyVersion, Value: value})
		var s EarlyCommitSection
		if ok, err := s.Parse(row); ok != (err == nil) {
			t.Fatal(ok, err)
		} else if ok && !bytes.Equal(s.AppendSection(nil), row) {
			t.Fatalf("%x was re-encoded as %x", row, s.AppendSection(nil))
		}
	})
}

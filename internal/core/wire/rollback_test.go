package wire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// The encoding must not change, because members running other versions read it.
func TestDiskRollbackStateEncodingMatchesGoldenBytes(t *testing.T) {
	words := func(n ...byte) (all []byte) {
		for _, v := range n {
			all = append(all, v, 0, 0, 0, 0, 0, 0, 0)
		}
		return all
	}
	for _, c := range []struct {
		s    RollbackSection
		want []byte
	}{
		{
			RollbackSection{Position: LogPosition{1, 2, 3}},
			append([]byte{5, 0, 1, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, words(1, 2, 3)...),
		},
		{RollbackSection{
			Querying: true,
			Position: LogPosition{1, 2, 3},
			Start:    LogPosition{5, 6, 7},
			Answers:  []RollbackAnswer{{0xa1, 8, LogPosition{9, 10, 11}, 12}},
		},
			append([]byte{5, 0, 1, 0, 104, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0}, words(1, 2, 3, 5, 6, 7, 0xa1, 8, 9, 10, 11, 12)...)},
		{RollbackSection{
			RolledBack: true,
			Position:   LogPosition{1, 2, 3},
			Start:      LogPosition{5, 6, 7},
			Previous:   LogPosition{8, 9, 10},
			FenceTerm:  11,
		},
			append([]byte{5, 0, 1, 0, 88, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0}, words(1, 2, 3, 5, 6, 7, 8, 9, 10, 11)...)},
	} {
		got := c.s.AppendSection(nil, fabric.MaxRowSections, 0)
		if !bytes.Equal(got, c.want) || len(got) != c.s.Len()+len(c.s.Answers)*answerLen {
			t.Errorf("%+v: section is %x, want %x", c.s, got, c.want)
		}
		var read RollbackSection
		if ok, err := read.Parse(got); !ok || err != nil || !reflect.DeepEqual(read, c.s) {
			t.Errorf("Parse() produced %+v and returned %v, %v; want the original section", read, ok, err)
		}
	}
}

// If the answers to peers' queries about disk rollbacks do not all fit in one row, an
// update must carry as many as fit, and successive updates must cover all of them.
func TestAnswersToDiskRollbackQueriesAreSentInTurnsIfTooLarge(t *testing.T) {
	s := RollbackSection{Querying: true}
	for i := range 31 {
		s.Answers = append(s.Answers, RollbackAnswer{Member: fabric.MemberID(i + 1)})
	}
	others := fabric.AppendSection(nil, fabric.Section{ID: sectionid.Raft, Value: make([]byte, 500)})
	seen := map[fabric.MemberID]bool{}
	for version := range uint64(31) {
		row := s.AppendSection(bytes.Clone(others), fabric.MaxRowSections, version)
		var read RollbackSection
		if ok, err := read.Parse(row); !ok || err != nil || len(row) > fabric.MaxRowSections || len(read.Answers) < 8 {
			t.Fatalf("got a row of %d bytes with %d answers and error %v, want at least 8 answers within the size limit",
				len(row), len(read.Answers), err)
		}
		for _, a := range read.Answers {
			seen[a.Member] = true
		}
	}
	if len(seen) != len(s.Answers) {
		t.Errorf("only %d members received an answer, want all", len(seen))
	}
}

func TestDiskRollbackStateParserRejectsMalformedInput(t *testing.T) {
	good := RollbackSection{Querying: true, Answers: []RollbackAnswer{{Member: 1}}}
	value := good.AppendSection(nil, fabric.MaxRowSections, 0)[fabric.SectionHeaderLen:]
	for what, b := range map[string][]byte{
		"short": value[:rollbackFixedLen-1], "truncated answer": value[:len(value)-1], "more": append(bytes.Clone(value), 1),
		"an unknown flag":                   append([]byte{4}, value[1:]...),
		"count exceeds the answers present": append([]byte{1, 0, 0, 0, 2}, value[5:]...),
	} {
		row := fabric.AppendSection(nil, fabric.Section{ID: sectionid.Rollback, Version: rollbackVersion, Value: b})
		if ok, err := new(RollbackSection).Parse(row); ok || err == nil {
			t.Errorf("%s: Parse accepted the section, want an error", what)
		}
	}
	later := fabric.AppendSection(nil, fabric.Section{
		ID:      sectionid.Rollback,
		Version: configurationVersion + 1,
		Value:   append(bytes.Clone(value), 1),
	})
	if ok, err := new(RollbackSection).Parse(later); !ok || err != nil {
		t.Errorf("Parse rejected a later version: %v", err)
	}
}

func TestConfigurationFollowsTheAnswersIfItFits(t *testing.T) {
	s := RollbackSection{
		Answers:       []RollbackAnswer{{Member: 1, FenceTerm: 4}},
		Configuration: Configuration{Applied: 7, Voters: []fabric.MemberID{1, 2}},
	}
	row := s.AppendSection(nil, fabric.MaxRowSections, 0)
	want := []byte{7, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0}
	if !bytes.Equal(row[s.MinLen():], want) {
		t.Errorf("the answers are followed by %x, want %x", row[s.MinLen():], want)
	}

	var read RollbackSection
	if ok, err := read.Parse(row); !ok || err != nil || !reflect.DeepEqual(read, s) {
		t.Errorf("Parse() produced %+v and returned %v, %v; want the original section", read, ok, err)
	}

	section, _ := fabric.FindSection(row, sectionid.Rollback)
	if !wellFormed(&section, rollbackVersion, rollbackFixedLen+answerLen, rollbackConfiguration) {
		t.Error("a reader of version 1 refuses the section")
	}
	for section.Value = section.Value[:len(section.Value)-1]; len(section.Value) > 0; {
		if ok, _ := read.Parse(fabric.AppendSection(nil, section)); ok {
			t.Errorf("Parse accepted the first %d bytes", len(section.Value))
		}
		section.Value = section.Value[:len(section.Value)-1]
	}

	ok, err := read.Parse(s.AppendSection(nil, len(row)-1, 0))
	if !ok || err != nil || len(read.Answers) != 1 || read.Configuration.Applied != 0 {
		t.Errorf("with too little room, Parse() produced %+v and returned %v, %v; want only the answer", read, ok, err)
	}
}

func FuzzConfigurationSurvivesEncoding(f *testing.F) {
	s := RollbackSection{Configuration: Configuration{Applied: 7, Voters: []fabric.MemberID{1, 2}}}
	f.Add(s.AppendSection(nil, fabric.MaxRowSections, 0)[fabric.SectionHeaderLen:])
	f.Fuzz(func(t *testing.T, value []byte) {
		section := fabric.Section{ID: sectionid.Rollback, Version: configurationVersion, Value: value}
		var first, second RollbackSection
		if ok, _ := first.Parse(fabric.AppendSection(nil, section)); !ok || first.Configuration.Applied == 0 {
			return
		}

		_, err := second.Parse(first.AppendSection(nil, 2*len(value)+answerLen, 0))
		if err != nil || !reflect.DeepEqual(first, second) {
			t.Fatalf("%+v was read back as %+v, with the error %v", first, second, err)
		}
	})
}

// Every input that Parse accepts must re-encode to the same bytes.
func FuzzDiskRollbackStateEncodingIsCanonical(f *testing.F) {
	for _, s := range []RollbackSection{
		{}, {Querying: true, Answers: []RollbackAnswer{{Member: 1}, {Member: 2}}}, {RolledBack: true, FenceTerm: 3},
	} {
		f.Add(s.AppendSection(nil, fabric.MaxRowSections, 0)[fabric.SectionHeaderLen:])
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		row := fabric.AppendSection(nil, fabric.Section{ID: sectionid.Rollback, Version: rollbackVersion, Value: value})
		var s RollbackSection
		if ok, err := s.Parse(row); ok != (err == nil) {
			t.Fatal(ok, err)
		} else if ok && len(row) <= fabric.MaxRowSections && !bytes.Equal(s.AppendSection(nil, fabric.MaxRowSections, 0), row) {
			t.Fatalf("%x was re-encoded as %x", row, s.AppendSection(nil, fabric.MaxRowSections, 0))
		}
	})
}

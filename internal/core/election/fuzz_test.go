package election

import (
	"bytes"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func FuzzElectionState(f *testing.F) {
	encode := func(s *section) []byte {
		raw, _ := fabric.FindSection(s.append(nil), fabric.SectionElection)
		return raw.Value
	}
	f.Add(encode(&section{claim: claim{term: 2, member: 1, kind: claimLead}, ids: []fabric.MemberID{1, 2}}), false)

	f.Fuzz(func(t *testing.T, b []byte, newer bool) {
		raw := fabric.Section{ID: fabric.SectionElection, Version: sectionVersion, Value: b}
		if newer {
			raw.Version++
		}

		var s section
		if s.parse(&raw) == nil && !bytes.HasPrefix(b, encode(&s)) {
			t.Errorf("%x is encoded again as %x", b, encode(&s))
		}
	})
}

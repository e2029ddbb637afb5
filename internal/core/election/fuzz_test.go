package election

import (
	"bytes"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

func FuzzElectionState(f *testing.F) {
	encode := func(s *section) []byte {
		raw, _ := fabric.FindSection(s.append(nil), sectionid.Election)
		return raw.Value
	}
	f.Add(encode(&section{claim: claim{term: 2, member: 1, kind: claimLead}, ids: []fabric.MemberID{1, 2}}), false)

	f.Fuzz(func(t *testing.T, b []byte, newer bool) {
		raw := fabric.Section{ID: sectionid.Election, Version: sectionVersion, Value: b}
		if newer {
			raw.Version++
		}

		var s section
		if s.parse(&raw) == nil && !bytes.HasPrefix(b, encode(&s)) {
			t.Errorf("%x is encoded again as %x", b, encode(&s))
		}
	})
}

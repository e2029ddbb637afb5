package election

import (
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

func TestSectionNeedsCurrentVersionAndChargedMember(t *testing.T) {
	written := section{claim: leaderClaim(5, 1), endedBy: 5, ids: []fabric.MemberID{1, 2}}
	raw, _ := fabric.FindSection(written.append(nil), sectionid.Election)
	whole := raw.Value
	truncated := whole[:len(whole)-endedByLen]

	for raw.Version = 0; raw.Version <= sectionVersion+1; raw.Version++ {
		var got section
		raw.Value = truncated
		if err := got.parse(&raw); err == nil {
			t.Errorf("version %d is accepted without the charged member", raw.Version)
		}

		raw.Value = whole
		err := got.parse(&raw)
		wantErr := raw.Version < sectionVersion
		if (err != nil) != wantErr {
			t.Errorf("version %d: got error %v, want an error: %t", raw.Version, err, wantErr)
		}
	}
}

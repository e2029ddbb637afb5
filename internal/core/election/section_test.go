package election

import (
	"reflect"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/placement"
)

func TestSectionIsReadInEveryVersionSinceTheRelease(t *testing.T) {
	written := section{claim: leaderClaim(5, 1), endedBy: 5, ids: []fabric.MemberID{1, 2}}
	written.report = placement.Report{
		Priority:     placement.MinPriority,
		Distance:     placement.Unknown,
		Transfers:    3,
		LastTransfer: time.Hour,
		Reason:       placement.Moving,
		Successor:    2,
	}
	raw, _ := fabric.FindSection(written.append(nil), sectionid.Election)
	whole := raw.Value

	for raw.Version = 0; raw.Version <= sectionVersion+1; raw.Version++ {
		want := written
		raw.Value = whole
		if raw.Version < sectionVersion {
			want.report = placement.Report{}
			raw.Value = whole[:len(whole)-reportLen]
		}

		var got section
		err := got.parse(&raw)
		if wantErr := raw.Version < minSectionVersion; (err != nil) != wantErr {
			t.Errorf("version %d: got error %v, want an error: %t", raw.Version, err, wantErr)
		}
		if err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("version %d: got %+v, want %+v", raw.Version, got, want)
		}

		raw.Value = raw.Value[:len(raw.Value)-1]
		if err := got.parse(&raw); err == nil {
			t.Errorf("version %d is accepted although it is truncated", raw.Version)
		}
	}
}

package revindex

import (
	"strconv"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// export returns a copy of the index for the admin API. It is safe for concurrent use.
func (r *recorder) export() *adminpb.RevisionIndex {
	s := r.snapshot()
	x := &adminpb.RevisionIndex{
		Member:       strconv.FormatUint(s.Member, 16),
		Cluster:      strconv.FormatUint(s.Cluster, 16),
		NowUnixNanos: s.Now,
		Compacted:    s.Compacted,
	}

	for _, e := range s.Entries {
		x.Entries = append(x.Entries, &adminpb.RevisionEntry{
			Revision:       e.Revision,
			FromUnixNanos:  e.From,
			UntilUnixNanos: e.Until,
		})
	}
	return x
}

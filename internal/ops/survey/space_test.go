package survey

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/storage/wal"

	"github.com/raftdv/dv/raftdv/status"
)

const gigabyte = 1_000_000_000

// withSpace gives m3 the free space, and a database of which the given number of bytes is in use.
func withSpace(dataFree, walFree *uint64, inUse int64) func(int, *Answer) {
	return func(i int, a *Answer) {
		if i == 3 {
			a.States[0].Space = &status.Space{DataFree: dataFree, WALFree: walFree}
			a.Status.DbSizeInUse = inUse
		}
	}
}

// withReserve is like withSpace for one volume, on which etcd has allocated its next segment.
func withReserve(n uint64) func(int, *Answer) {
	return func(i int, a *Answer) {
		if i == 3 {
			a.States[0].Space = &status.Space{DataFree: &n, WALFree: &n, WALReserved: WALSegment}
		}
	}
}

// withInodes gives m3 plenty of space, and the free inodes.
func withInodes(data, wal uint64) func(int, *Answer) {
	s := roomy.space()
	s.DataFreeInodes = &data
	s.WALFreeInodes = &wal
	return func(i int, a *Answer) {
		if i == 3 {
			a.States[0].Space = s
		}
	}
}

// withDatabase gives m3 a database and a quota. If the quota is 0, only its metrics say that it is 100.
func withDatabase(size, quota int64) func(int, *Answer) {
	return func(i int, a *Answer) {
		if i == 3 {
			a.Status.DbSize = size
			a.Status.DbSizeQuota = quota
			addSeries(a, "%s 100\n", quotaMetric)
		}
	}
}

func TestLackOfSpaceIsReportedBeforeItForbidsRestart(t *testing.T) {
	const (
		healthy  = "healthy, tolerates 1, may stop [m1, m2 and m3]"
		low      = healthy + " | m3 is low on disk space"
		full     = "degraded, tolerates 0, may stop [] | m3 is out of disk space"
		nearness = " | the database of m3 nears its quota"
	)
	plenty := new(uint64(gigabyte))

	for name, tc := range map[string]struct {
		scene scene
		want  string
	}{
		"enough":                     {scene{edit: withSpace(new(uint64(LowSpace)), new(uint64(LowSpace)), LowSpace)}, healthy},
		"unknown":                    {scene{edit: withSpace(nil, nil, gigabyte)}, healthy},
		"one segment":                {scene{edit: withSpace(plenty, new(uint64(MinWALSpace)), 0)}, low},
		"no segment":                 {scene{edit: withSpace(plenty, new(uint64(MinWALSpace-1)), 0)}, full},
		"a reserve and a margin":     {scene{edit: withReserve(WALSegment / 2)}, low},
		"only a reserve":             {scene{edit: withReserve(WALSegment/2 - 1)}, full},
		"little for the database":    {scene{edit: withSpace(new(uint64(MinDataSpace)), plenty, 0)}, low},
		"none for the database":      {scene{edit: withSpace(new(uint64(0)), nil, gigabyte)}, full},
		"enough inodes":              {scene{edit: withInodes(MinInodes, MinInodes)}, healthy},
		"no inodes for the database": {scene{edit: withInodes(MinInodes-1, MinInodes)}, full},
		"no inodes for the WAL":      {scene{edit: withInodes(MinInodes, 0)}, full},
		"a lost segment": {
			scene{edit: withDisks(roomy, roomy, freed)},
			"degraded, tolerates 0, may stop [m3] | m3 needs a restart",
		},
		"no room for a copy": {
			scene{edit: withSpace(plenty, plenty, gigabyte+1)},
			healthy + " | m3 lacks the space for a defragmentation",
		},
		"the copy is being written": {
			scene{edit: withSpace(plenty, plenty, gigabyte+1), causes: map[int]status.Cause{3: status.Defragmenting}},
			"degraded, tolerates 0, may stop [m3] | m3: defragmenting",
		},

		"below the quota":     {scene{edit: withDatabase(79, 100)}, healthy},
		"no quota":            {scene{edit: withDatabase(99, -1)}, healthy},
		"near the quota":      {scene{edit: withDatabase(80, 100)}, healthy + nearness},
		"older stock etcd":    {scene{edit: withDatabase(80, 0), stock: everyone}, healthy + nearness},
		"nearly at the quota": {scene{edit: withDatabase(95, 100)}, "degraded, tolerates 1, may stop [m1, m2 and m3]" + nearness},
	} {
		a := tc.scene.assess()
		if got := summarize(a); got != tc.want {
			t.Errorf("%s: the assessment is\n%s\nwant\n%s", name, got, tc.want)
		}
		for _, p := range a.Problems {
			if p.Advice == "" || p.Runbook == "" || p.Member != idOf(3) {
				t.Errorf("%s: the problem %+v lacks its member or its remedy", name, p)
			}
		}
	}
}

func TestRefusalNamesSpaceAndCanBeWaitedOut(t *testing.T) {
	s := scene{edit: withSpace(new(uint64(0)), new(uint64(0)), 0)}
	if err := s.assess().CheckStop("m3"); err == nil || errors.Is(err, ErrFinal) || !strings.Contains(err.Error(), "free space") {
		t.Errorf("CheckStop() = %v, want an error about space that is not final", err)
	}

	// The advice to stop the member anyway must not be given without a quorum of the others.
	s.dead = []int{2}
	if err := s.assess().CheckStop("m3"); err == nil || strings.Contains(err.Error(), "without this check") {
		t.Errorf("CheckStop() = %v, want an error about the quorum", err)
	}
}

func TestOnlyMeasurementEndsProblemOfSpace(t *testing.T) {
	full := scene{edit: withSpace(new(uint64(0)), new(uint64(0)), 0)}
	p := full.assess().Problems[0]

	plenty := withSpace(new(uint64(gigabyte)), new(uint64(gigabyte)), 0)
	for name, tc := range map[string]struct {
		scene scene
		want  bool
	}{
		"freed":              {scene: scene{edit: plenty}, want: true},
		"freed, and is slow": {scene: scene{edit: plenty, causes: map[int]status.Cause{3: status.DiskSlow}}, want: true},
		"unknown":            {scene: scene{edit: withSpace(nil, nil, 0)}},
		"dead":               {scene: scene{dead: []int{3}}},
	} {
		if got := tc.scene.assess().Refutes(&p); got != tc.want {
			t.Errorf("%s: Refutes() = %t, want %t", name, got, tc.want)
		}
	}
}

func TestWALSegmentIsThatOfEtcd(t *testing.T) {
	if wal.SegmentSizeBytes != WALSegment {
		t.Errorf("etcd's segments take %d bytes, want %d", wal.SegmentSizeBytes, WALSegment)
	}
}

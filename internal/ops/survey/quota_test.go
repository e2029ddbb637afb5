package survey

import (
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/raftdv/status"
)

const megabyte = 1_000_000

// A database describes a member whose quota is 100. The unit is megabytes. If free is 0, it is unknown.
type database struct {
	size, inUse int64
	free        uint64
	separateWAL bool
	downloading bool
}

// withDatabases gives the members their databases. If alarmed is not 0, that member has raised NOSPACE.
func withDatabases(alarmed int, all ...database) func(int, *Answer) {
	return func(i int, a *Answer) {
		db := all[i-1]
		a.Status.DbSizeQuota = 100 * megabyte
		a.Status.DbSize = db.size * megabyte
		a.Status.DbSizeInUse = db.inUse * megabyte
		if alarmed != 0 {
			a.Status.Errors = []string{(&pb.AlarmMember{MemberID: uint64(idOf(alarmed)), Alarm: pb.AlarmType_NOSPACE}).String()}
		}
		if db.free == 0 {
			return
		}

		s := &status.Space{DataFree: new(db.free * megabyte), WALFree: new(db.free * megabyte), WALReserved: WALSegment}
		if db.separateWAL {
			s.WALFree = new(uint64(gigabyte))
			s.WALFileSystem = "other"
		}
		a.States[0].Space = s
		if db.downloading {
			a.States[0].Downloads = []status.Download{{}}
		}
	}
}

func problemOfQuota(t *testing.T, a *Assessment) *Problem {
	t.Helper()
	i := slices.IndexFunc(a.Problems, func(p Problem) bool { return p.topic == topicQuota })
	if i < 0 {
		t.Fatalf("no problem concerns the quota: %s", summarize(a))
	}
	return &a.Problems[i]
}

func TestAdviceNamesMembersThatMayBeDefragmented(t *testing.T) {
	const (
		deleteKeys = "delete the keys"
		raise      = "raise --quota-backend-bytes"
		notM2      = "Do not defragment m2 yet"
	)
	live := database{size: 94, inUse: 90, free: 1000}
	hollow := database{size: 94, inUse: 10, free: 1000}

	for name, tc := range map[string]struct {
		others, m2   database
		causes       map[int]status.Cause
		want, absent []string
	}{
		"live keys": {others: live, m2: live, want: []string{deleteKeys, "Defragment m1, m2 and m3.", raise}},
		"free pages": {
			others: hollow, m2: hollow,
			want: []string{"Defragment m1, m2 and m3."}, absent: []string{deleteKeys, "compact"},
		},
		"a full disk": {
			others: live, m2: database{size: 94, inUse: 90, free: 8},
			want: []string{deleteKeys, "Defragment m1 and m3.", notM2}, absent: []string{raise},
		},
		"room for the copy, but not for the WAL too": {
			others: live, m2: database{size: 94, inUse: 90, free: 120},
			want: []string{"Defragment m1 and m3.", notM2},
		},
		"the WAL is elsewhere": {
			others: live, m2: database{size: 94, inUse: 90, free: 120, separateWAL: true},
			want: []string{"Defragment m1, m2 and m3."}, absent: []string{notM2},
		},
		"unknown space": {
			others: live, m2: database{size: 94, inUse: 90},
			want: []string{"Defragment m1 and m3.", "Defragment m2 only if df shows 164 MB"},
		},
		"a download": {
			others: hollow, m2: database{size: 94, inUse: 10, free: 1000, downloading: true},
			want: []string{"Defragment m1 and m3.", notM2},
		},
		"a hung disk": {
			others: hollow, m2: hollow, causes: map[int]status.Cause{2: status.DiskHung},
			want: []string{"Defragment m1 and m3.", notM2},
		},
		"one is being defragmented": {
			others: hollow, m2: hollow, causes: map[int]status.Cause{2: status.Defragmenting},
			want: []string{"Wait for the defragmentation of m2 to end. Defragment m1 and m3."},
		},
		"the others have been defragmented": {
			others: database{size: 10, inUse: 10, free: 1000}, m2: live,
			want: []string{"Defragment m2."}, absent: []string{"m1", deleteKeys},
		},
	} {
		for _, alarmed := range []int{0, 2} {
			s := scene{causes: tc.causes, edit: withDatabases(alarmed, tc.others, tc.m2, tc.others)}
			advice := problemOfQuota(t, s.assess()).Advice

			has := func(text string) bool { return strings.Contains(advice, text) }
			lacks := func(text string) bool { return !has(text) }
			if slices.ContainsFunc(tc.want, lacks) || slices.ContainsFunc(tc.absent, has) || has("--cluster") {
				t.Errorf("%s: the advice is\n%s\nwant it with %q, and without %q", name, advice, tc.want, tc.absent)
			}
			if has("alarm disarm") != (alarmed != 0) {
				t.Errorf("%s: with an alarm of member %d, the advice is\n%s", name, alarmed, advice)
			}
		}
	}
}

func TestAlarmWhoseCauseIsGoneNeedsOnlyDisarming(t *testing.T) {
	small := database{size: 10, inUse: 10, free: 1000}
	for name, tc := range map[string]struct {
		scene scene
		want  string
	}{
		"all answer": {
			scene{edit: withDatabases(2, small, small, small)},
			"Every database has room now, so run 'etcdctl alarm disarm'.",
		},
		"one is down": {
			scene{dead: []int{3}, edit: withDatabases(2, small, small, small)},
			"Run 'etcdctl alarm disarm'. The alarm returns while any database is at its quota, which is unknown for m3.",
		},
		"one is out of space": {
			scene{edit: withDatabases(2, small, small, database{size: 10, inUse: 10, free: 8})},
			"Before writes resume, follow the advice on the disk of m3. Then run 'etcdctl alarm disarm'.",
		},
	} {
		if got := problemOfQuota(t, tc.scene.assess()).Advice; got != tc.want {
			t.Errorf("%s: the advice is\n%s\nwant\n%s", name, got, tc.want)
		}
	}
}

func TestAlarmConcernsMembersThatHaveRaisedItOrWouldAgain(t *testing.T) {
	small := database{size: 10, free: 1000}
	for want, third := range map[string]database{"m2": small, "m2 and m3": {size: 99, free: 1000}} {
		s := scene{edit: withDatabases(2, small, small, third)}
		a := s.assess()
		p := problemOfQuota(t, a)
		if got := list(a.membersWhere(func(m *Member) bool { return m.Has(p) })); got != want {
			t.Errorf("%s: the problem concerns %q, want %s", p.Text(), got, want)
		}
	}
}

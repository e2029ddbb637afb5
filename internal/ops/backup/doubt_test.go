package backup

import (
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

func TestDoubtfulBackupHasItsOwnNameAndSaysWhatSettlesIt(t *testing.T) {
	finding := func(id fabric.MemberID, fault status.DataCheckFault) []status.DataCheckFinding {
		return []status.DataCheckFinding{{Member: id, Fault: fault}}
	}
	alarm := func(ids ...uint64) func([]*fakeMember) {
		return func(m []*fakeMember) {
			for _, id := range ids {
				a := &etcdserverpb.AlarmMember{MemberID: id, Alarm: etcdserverpb.AlarmType_CORRUPT}
				m[0].alarms = append(m[0].alarms, a.String())
			}
		}
	}
	overruled := []status.DataCheckFault{status.DataDiverged}

	for name, tt := range map[string]struct {
		spoil               func(m []*fakeMember)
		source, file, doubt string
	}{
		"outvoted": {
			func(m []*fakeMember) { m[0].check.Store(&status.DataCheck{Findings: finding(2, status.DataDiverged)}) },
			"m3", "backup.db", "",
		},
		"disputed": {
			func(m []*fakeMember) { m[0].check.Store(&status.DataCheck{Findings: finding(2, status.DataDisputed)}) },
			"m3", "backup.doubtful.db", "m1 and m2 have different data, and no majority decides",
		},
		"overruled": {
			func(m []*fakeMember) {
				m[0].check.Store(&status.DataCheck{Findings: finding(1, status.DataDiverged), Overruled: overruled})
			},
			"m1", "backup.overruled.doubtful.db", "#compare-the-members-data",
		},
		"overruled member fails": {
			func(m []*fakeMember) {
				m[0].streamErr = rpctypes.ErrGRPCStopped
				m[1].check.Store(&status.DataCheck{Findings: finding(1, status.DataDiverged), OverruledPeers: []fabric.MemberID{1}})
			},
			"m2", "backup.doubtful.db", "that of m1 is kept by overruling, but this backup is from m2",
		},
		"kept key beside stock members": {
			func(m []*fakeMember) { m[0].check.Store(&status.DataCheck{Overruled: overruled}) },
			"m1", "backup.db", "",
		},
		"alarm for one":      {alarm(2), "m3", "backup.db", ""},
		"alarm for nobody":   {alarm(0), "m2", "backup.doubtful.db", "alarm disarm"},
		"alarm for majority": {alarm(2, 3), "m1", "backup.doubtful.db", "alarm disarm"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFakeCluster(t)
			tt.spoil(c.members)
			earlier := filepath.Join(c.dir, "backup.db")
			must(t, os.WriteFile(earlier, []byte("earlier"), 0o600))

			r, err := c.save(t.Context(), Options{}, 1, 2, 3)
			must(t, err)
			if r.Name != tt.source || filepath.Base(r.Path) != tt.file || (r.Doubt == "") != (tt.doubt == "") {
				t.Errorf("got %+v, want %s from %s", r, tt.file, tt.source)
			}
			wantText(t, r.Doubt, tt.doubt)

			if content, _ := os.ReadFile(earlier); r.Doubt != "" && string(content) != "earlier" {
				t.Error("the doubtful backup has replaced a sound one")
			}
		})
	}
}

func TestFindingDuringDownloadMakesBackupDoubtful(t *testing.T) {
	c := newFakeCluster(t)
	source := c.members[1]
	find := func(uint64, uint64, string) {
		source.check.Store(&status.DataCheck{Findings: []status.DataCheckFinding{{Member: 2, Fault: status.DataDamaged}}})
	}

	r, err := c.save(t.Context(), Options{Progress: find}, 2)
	must(t, err)
	wantText(t, r.Doubt, "it is from m2, and now the data check calls it damaged")
	c.wantFiles("backup.doubtful.db")
}

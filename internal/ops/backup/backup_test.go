package backup

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

func TestBackupComesFromFirstFollowerThatGivesSoundOne(t *testing.T) {
	for name, test := range map[string]struct {
		spoil   func(m2 *fakeMember)
		warning string // if it is empty, m2 gives the backup
	}{
		"healthy":  {spoil: func(*fakeMember) {}},
		"election": {spoil: func(m *fakeMember) { m.readErrors <- rpctypes.ErrGRPCLeaderChanged }},
		"cut off":  {func(m *fakeMember) { m.readErrors <- rpctypes.ErrGRPCTimeout }, "no quorum has confirmed"},
		"corrupt":  {func(m *fakeMember) { m.c.members[0].alarms = []string{"memberID:2  alarm:CORRUPT"} }, "CORRUPT"},
		"flipped":  {func(m *fakeMember) { m.parts[2][4000] ^= 1 }, "SHA-256"},
		"short":    {func(m *fakeMember) { m.parts = m.parts[:len(m.parts)-1] }, "SHA-256"},
		"empty":    {func(m *fakeMember) { m.parts = nil }, "SHA-256"},
		"stale":    {func(m *fakeMember) { m.setRevision(revision - 1); m.applied = revision }, "ends at revision 99"},
		"dying": {func(m *fakeMember) {
			m.parts = slices.Repeat(m.parts, 2) // The next member's file is shorter.
			m.streamErr = rpctypes.ErrGRPCStopped
		}, "server stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFakeCluster(t)
			test.spoil(c.members[1])
			want := c.members[1]
			if test.warning != "" {
				want = c.members[2]
			}

			r, err := c.save(t.Context(), Options{}, 1, 2, 3)
			must(t, err)
			if r.Member != fabric.MemberID(want.id) || r.Revision != revision || r.Cluster != "c1" {
				t.Errorf("got %+v, want a backup of member %d", r, want.id)
			}
			wantText(t, r.Warnings, test.warning)

			content, err := os.ReadFile(r.Path)
			must(t, err)
			info, _ := os.Stat(r.Path)
			if !bytes.Equal(content, bytes.Join(want.parts, nil)) || info.Size() != r.Size || info.Mode() != 0o600 {
				t.Errorf("the file has the mode %v and %d bytes, or they are not the snapshot", info.Mode(), len(content))
			}
			c.wantFiles("backup.db")
		})
	}
}

func TestGivenMemberIsPreferredAndLeaderIsLastResort(t *testing.T) {
	c := newFakeCluster(t)
	r, err := c.save(t.Context(), Options{}, 1)
	must(t, err)
	wantText(t, r.Name, "m1")

	c.members[1].readErrors <- rpctypes.ErrGRPCTimeout
	c.members[2].readErrors <- rpctypes.ErrGRPCTimeout
	r, err = c.save(t.Context(), Options{}, 3)
	must(t, err)
	wantText(t, r.Name, "m1")
}

func TestOtherClusterFailsBackupOnlyAtGivenEndpoint(t *testing.T) {
	c := newFakeCluster(t)
	c.members[1].cluster++

	if _, err := c.save(t.Context(), Options{}, 1, 2); !errors.Is(err, survey.ErrOtherCluster) {
		t.Errorf("with endpoints of two clusters, the error is %v", err)
	}
	c.wantFiles()

	r, err := c.save(t.Context(), Options{}, 3)
	must(t, err)
	wantText(t, r.Name, "m3")
}

// Behind a forwarded port, http://localhost:2379 is some other server, whose IDs are the defaults too.
func TestGivenEndpointIsUsedAlthoughAdvertisedOneAnswers(t *testing.T) {
	c, other := newFakeCluster(t), newFakeCluster(t)
	c.members[1].setRevision(revision + 1)
	c.members[1].advertised = other.members[1].url

	r, err := c.save(t.Context(), Options{}, 2)
	if must(t, err); r.Revision != revision+1 {
		t.Errorf("got %+v, which is the other server's", r)
	}
}

func TestSilentEndpointOutsideClusterIsNamed(t *testing.T) {
	c := newFakeCluster(t)
	c.members[2].advertised = c.members[2].url
	c.members[2].url = "unix://" + c.dir + "/missing"

	r, err := c.save(t.Context(), Options{}, 2, 3)
	must(t, err)
	wantText(t, r.Warnings, "missing is not known to belong")
}

func TestWithoutQuorumOnlyBestSurvivorIsSaved(t *testing.T) {
	c := newFakeCluster(t)
	c.members[2].setRevision(revision + 1)
	c.members[0].alarms = []string{"memberID:1 alarm:CORRUPT"}
	for _, m := range c.members {
		m.readErrors <- rpctypes.ErrGRPCTimeout
	}
	_, err := c.save(t.Context(), Options{}, 2)
	wantText(t, err, "pass --survivor")
	c.wantFiles()

	r, err := c.save(t.Context(), Options{Survivor: true}, 2)
	must(t, err)
	wantText(t, r.Name, "m3")
	wantText(t, r.Warnings, "may lack acknowledged writes")
	wantText(t, r.Warnings, "could not compare or save m1")
}

func TestSurvivorThatLacksMoreDoesNotStandIn(t *testing.T) {
	c := newFakeCluster(t)
	c.members[2].setRevision(revision + 1)
	c.members[2].streamErr = rpctypes.ErrGRPCStopped

	_, err := c.save(t.Context(), Options{Survivor: true}, 2)
	wantText(t, err, "would lack more writes")
	c.wantFiles()
}

// jobOn returns a job for two running members, the first of which has the given state.
func jobOn(state *status.Member) *job {
	members := []*survey.Member{{State: state, Works: true}, {Works: true}}
	members[0].Member = 1
	members[1].Member = 2
	return &job{client: new(adminclient.Client), cluster: &survey.Assessment{Members: members}}
}

func TestFindingOfPeerRulesMemberOut(t *testing.T) {
	for _, fault := range []status.DataCheckFault{status.DataDamaged, status.DataDiverged, status.DataUnfit, status.DataDisputed} {
		j := jobOn(&status.Member{DataCheck: &status.DataCheck{Findings: []status.DataCheckFinding{{Member: 2, Fault: fault}}}})
		reporter, named := j.cluster.Members[0], j.cluster.Members[1]

		// If no majority decides, either member may be right, and a backup is better than none.
		if err := j.damageOf(named); (err == nil) != (fault == status.DataDisputed) {
			t.Errorf("the damage of a member that is %s is %v", fault, err)
		}
		if j.damageOf(reporter) != nil || j.cost(reporter) >= j.cost(named) {
			t.Errorf("the reporter of a member that is %s is not preferred", fault)
		}
	}
}

func TestOverruledDivergenceRulesMajorityOut(t *testing.T) {
	diverged := []status.DataCheckFault{status.DataDiverged}
	disputed := []status.DataCheckFault{status.DataDisputed}
	for _, tt := range []struct {
		name      string
		faults    []status.DataCheckFault // of member 1
		overruled []fabric.MemberID
		want      []fabric.MemberID
	}{
		{name: "not overruled", faults: diverged, want: []fabric.MemberID{2, 3}},
		{name: "overruled", faults: diverged, overruled: []fabric.MemberID{1}, want: []fabric.MemberID{1}},
		{name: "no divergence", overruled: []fabric.MemberID{1}, want: []fabric.MemberID{1, 2, 3}},
		{name: "all have kept a key", faults: diverged, overruled: []fabric.MemberID{1, 2, 3}, want: []fabric.MemberID{2, 3}},
		{name: "damaged too", faults: append(diverged, status.DataDamaged), overruled: []fabric.MemberID{1}},
		{name: "disputed", faults: disputed, overruled: []fabric.MemberID{1}, want: []fabric.MemberID{1}},
	} {
		j := &job{client: new(adminclient.Client), cluster: &survey.Assessment{Verdict: survey.Degraded}}
		for id := fabric.MemberID(1); id <= 3; id++ {
			check := new(status.DataCheck)
			for _, fault := range tt.faults {
				check.Findings = append(check.Findings, status.DataCheckFinding{Member: 1, Fault: fault})
			}
			if slices.Contains(tt.overruled, id) {
				check.Overruled = diverged
			}

			m := &survey.Member{State: &status.Member{DataCheck: check}, Works: true}
			m.Member = id
			m.Status = new(etcdserverpb.StatusResponse)
			j.cluster.Members = append(j.cluster.Members, m)
		}

		members, err := j.candidates()
		must(t, err)
		if !slices.EqualFunc(members, tt.want, func(m *survey.Member, id fabric.MemberID) bool { return m.Member == id }) {
			t.Errorf("%s: got %d candidates without %v, want the members %v", tt.name, len(members), j.passed, tt.want)
		}
	}
}

func TestInterruptionLeavesEarlierFileAndNoOther(t *testing.T) {
	c := newFakeCluster(t)
	path := filepath.Join(c.dir, "backup.db")
	must(t, os.WriteFile(path, []byte("earlier"), 0o600))

	ctx, cancel := context.WithCancel(t.Context())
	_, err := c.save(ctx, Options{Progress: func(string, uint64, uint64) { cancel() }}, 1)
	if content, _ := os.ReadFile(path); !errors.Is(err, context.Canceled) || string(content) != "earlier" {
		t.Errorf("the error is %v, and the file has %d bytes", err, len(content))
	}
	c.wantFiles("backup.db")
}

func TestUnsuitableDestinationIsRefused(t *testing.T) {
	c := newFakeCluster(t)
	link := filepath.Join(c.dir, "link")
	must(t, os.Symlink(os.DevNull, link))

	for text, opts := range map[string]Options{
		"not a regular file":        {Path: link},
		"does not exist":            {Path: c.dir + "/missing/"},
		"--keep needs a directory,": {Keep: 1},
	} {
		_, err := c.save(t.Context(), opts, 1)
		wantText(t, err, text)
	}
	c.wantFiles("link")
}

func TestKeepRemovesOnlyOldBackupsOfSameCluster(t *testing.T) {
	c := newFakeCluster(t)
	nameAt := func(cluster string, years int) string {
		return namePrefix(cluster) + time.Now().AddDate(years, 0, 0).Format(nameLayout)
	}
	kept := []string{"backup.db", "etcd-c1-mine.db", nameAt("c2", -3), nameAt("c1", -1), nameAt("c1", +1)}
	for _, name := range append([]string{nameAt("c1", -3), nameAt("c1", -2)}, kept...) {
		must(t, os.WriteFile(filepath.Join(c.dir, name), bytes.Join(c.members[0].parts, nil), 0o600))
	}

	r, err := c.save(t.Context(), Options{Path: c.dir, Keep: 2}, 1)
	must(t, err)
	kept = append(kept, filepath.Base(r.Path))
	c.wantFiles(kept...)

	for _, m := range c.members {
		m.readErrors <- rpctypes.ErrGRPCTimeout
	}
	_, err = c.save(t.Context(), Options{Path: c.dir, Keep: 1}, 1)
	wantText(t, err, "no member has given a backup")
	c.wantFiles(kept...)

	// The cluster has lost its data, and has been founded again with the same ID.
	must(t, os.Remove(r.Path)) // The next name could be the same.
	for _, m := range c.members {
		m.setRevision(1)
	}
	r, err = c.save(t.Context(), Options{Path: c.dir, Keep: 1}, 1)
	must(t, err)
	wantText(t, r.Warnings, "has revision 100, but the cluster only 1")
	kept[len(kept)-1] = filepath.Base(r.Path)
	c.wantFiles(kept...)
}

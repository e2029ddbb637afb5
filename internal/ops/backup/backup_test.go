package backup

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/survey"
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
		"stale":    {func(m *fakeMember) { m.setRevision(revision - 1); m.revision = revision }, "ends at revision 99"},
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

func TestSurvivorIsNotRecommendedIfItNeedsPassword(t *testing.T) {
	c := newFakeCluster(t)
	c.user = "root:secret"
	for _, m := range c.members {
		m.loginErr = rpctypes.ErrGRPCTimeout
	}
	_, err := c.save(t.Context(), Options{}, 1)
	if wantText(t, err, copyAdvice); strings.Contains(err.Error(), "--survivor") {
		t.Errorf("the error is %v", err)
	}

	// A certificate of root makes the password needless.
	_, err = c.save(t.Context(), Options{Survivor: true}, 1)
	must(t, err)

	for _, m := range c.members {
		m.streamErr = rpctypes.ErrGRPCPermissionDenied
	}
	_, err = c.save(t.Context(), Options{Survivor: true}, 1)
	wantText(t, err, "which a password needs")
}

func TestErrorOfDestinationNamesItAndEndsTheRun(t *testing.T) {
	c := newFakeCluster(t)
	lose := func(uint64, uint64, string) {
		parts, _ := filepath.Glob(c.dir + "/*.part")
		for _, part := range parts {
			must(t, os.Remove(part))
		}
	}

	_, err := c.save(t.Context(), Options{Progress: lose}, 1, 2, 3)
	wantText(t, err, "cannot write the backup to "+c.dir)
	if n := c.snapshots.Load(); n != 1 {
		t.Errorf("%d downloads have begun", n)
	}
}

func TestStreamWritesOnlyVerifiedBackup(t *testing.T) {
	c := newFakeCluster(t)
	c.members[1].parts[2][4000] ^= 1

	var output bytes.Buffer
	r, err := Stream(t.Context(), c.client(2), Options{Path: c.dir}, &output)
	must(t, err)
	if r.Name != "m3" || !bytes.Equal(output.Bytes(), bytes.Join(c.members[2].parts, nil)) {
		t.Errorf("got %+v, and an output of %d bytes that is not the snapshot of m3", r, output.Len())
	}

	for _, m := range c.members {
		m.streamErr = rpctypes.ErrGRPCStopped
	}
	output.Reset()
	if _, err := Stream(t.Context(), c.client(2), Options{Path: c.dir}, &output); err == nil || output.Len() > 0 {
		t.Errorf("the error is %v, and the output has %d bytes", err, output.Len())
	}
	c.wantFiles()
}

func TestRediscoveryFindsOnlyClusterOfLatestBackup(t *testing.T) {
	c := newFakeCluster(t)
	opts := Options{Path: c.dir, Rediscover: true}
	_, err := c.save(t.Context(), opts, 1)
	must(t, err)

	down, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, down.Close())
	c.members[0].url = "http://" + down.Addr().String()

	r, err := c.save(t.Context(), opts, 1)
	must(t, err)
	wantText(t, r.Warnings, "which the latest backup lists")

	// Without the option, a directory that clusters share would yield a backup of the wrong one.
	_, err = c.save(t.Context(), Options{Path: c.dir}, 1)
	wantText(t, err, "no member answers")

	for _, m := range c.members {
		m.cluster++
	}
	_, err = c.save(t.Context(), opts, 1)
	wantText(t, err, "no member answers")
}

func TestInterruptionLeavesEarlierFileAndNoOther(t *testing.T) {
	c := newFakeCluster(t)
	path := filepath.Join(c.dir, "backup.db")
	must(t, os.WriteFile(path, []byte("earlier"), 0o600))

	ctx, cancel := context.WithCancel(t.Context())
	_, err := c.save(ctx, Options{Progress: func(uint64, uint64, string) { cancel() }}, 1)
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
		return "etcd-" + cluster + time.Now().AddDate(years, 0, 0).Format("-20060102T150405.000Z.db")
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

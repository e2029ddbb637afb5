//go:build long

package powerloss

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

var (
	cuts        = flag.Int("cuts", 5, "number of power cuts")
	serverFlags = flag.String("flags", "", "flags of etcd-dv, separated by spaces")
	dvBinary    = flag.String("etcd-dv", "", "the etcd-dv to test (default: built from this repository)")
	stockBinary = flag.String("stock", "", "the stock etcd that must start on the data (default: built from this repository)")
)

func TestPowerCutsLoseNothingThatWasAcknowledged(t *testing.T) {
	s := newSite(t, strings.Fields(*serverFlags)...)
	for i := 1; i <= *cuts; i++ {
		// The periods have no common factor, so that all combinations occur.
		r := round{slow: i % 3, segment: i%5 == 4, stock: i%7 == 2 || i == *cuts}
		begin := time.Now()
		if err := s.run(t.Context(), r); err != nil {
			t.Fatalf("cut %d %+v: %v\nThe flag -artifacts keeps the members' logs.", i, r, err)
		}
		t.Logf("cut %d %+v took %.1f s", i, r, time.Since(begin).Seconds())
	}
	t.Logf("%d power cuts lost none of %d acknowledged requests: %v", *cuts, s.model.acknowledged(), s.model.counts)
}

func TestPowerCutLosesWritesWithoutFsync(t *testing.T) {
	// The cut may also damage the files so badly that a member does not start. That fails the check too, but does not
	// show that it detects lost writes.
	const maxTries = 5
	testenv.Require(t, testenv.SlowDisks()...)
	lost := false
	for try := 0; try < maxTries && !lost; try++ {
		t.Run("cluster", func(t *testing.T) {
			s := newSite(t, "--unsafe-no-fsync")
			// Without this, the members would lose their whole data directories.
			must(t, s.syncDisks())
			err := s.run(t.Context(), round{})
			if err == nil {
				t.Fatal("the check passed although the members did not sync")
			}
			t.Log(err)
			lost = errors.Is(err, errLost)
		})
	}
	if !lost {
		t.Errorf("none of %d power cuts was reported as a loss of writes", maxTries)
	}
}

// corrupt changes a value in the database of the first member, and starts that member again.
func (s *site) corrupt(t *testing.T) *cluster.Member {
	m := s.Members()[0]
	cli, err := m.Client()
	must(t, err)
	defer cli.Close()
	_, err = cli.Put(t.Context(), "key", "original value")
	must(t, errors.Join(err, s.checkHashes(t.Context()), s.checkNoFindings()))
	m.Stop()
	db := filepath.Join(m.DataDir(), "member", "snap", "db")
	data, err := os.ReadFile(db)
	must(t, err)
	must(t, os.WriteFile(db, bytes.ReplaceAll(data, []byte("original value"), []byte("modified value")), 0o600))
	must(t, m.Start())
	return m
}

func TestCorruptDatabaseIsDetected(t *testing.T) {
	// With the data check, the member would serve no request.
	s := newSite(t, "--dv-disable=data-check")
	must(t, s.corrupt(t).WaitReady(t.Context()))
	if err := s.checkHashes(t.Context()); !errors.Is(err, errHashes) {
		t.Errorf("got %v, want %v", err, errHashes)
	}
}

func TestUnfitMemberIsDetected(t *testing.T) {
	s := newSite(t)
	s.corrupt(t)
	poll.Until(t, "the check fails", func() bool { return errors.Is(s.checkNoFindings(), errFinding) })
}

func TestReportedRollbackIsDetected(t *testing.T) {
	s := newSite(t)
	ctx, cancel := context.WithTimeout(t.Context(), roundTimeout)
	defer cancel()
	m := s.Members()[0]
	backup, err := fault.CopyDataDir(ctx, m)
	must(t, err)
	must(t, s.run(ctx, round{}))
	must(t, backup.Restore(m))
	must(t, m.Start())
	for !errors.Is(s.checkNoRollback(), errRollback) {
		must(t, context.Cause(ctx))
		pause(ctx, retryEvery)
	}
}

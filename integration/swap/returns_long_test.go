//go:build long

package swap

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/journal"
)

var (
	returns = flag.Int("returns", 1, "how often TestReturns has each accident")
	results = flag.String("results", "", "results file of TestReturns, which is continued")
)

var accidents = []accident{
	oldCopy,
	{"a machine is rolled back", func(_ context.Context, m *cluster.Member, wait func(time.Duration) error) error {
		back, err := keepRunning(m)
		err = errors.Join(err, wait(time.Second))
		m.Kill()
		return errors.Join(err, back())
	}},
	{"the last writes are lost", func(ctx context.Context, m *cluster.Member, _ func(time.Duration) error) error {
		back, err := keepRunning(m)
		// Twice: what it has missed in the pause it applies in one go, and maybe before it has told anybody of it.
		err = errors.Join(err, applies(ctx, m, 10), applies(ctx, m, 10))
		m.Kill()
		return errors.Join(err, back())
	}},
	{"its folder is emptied", func(_ context.Context, m *cluster.Member, _ func(time.Duration) error) error {
		m.Kill()
		return m.Empty()
	}},
}

// keepRunning copies what a member has on disk at one moment.
func keepRunning(m *cluster.Member) (back func() error, err error) {
	paused := m.Pause()
	back, err = keep(m)
	return back, errors.Join(paused, err, m.Resume())
}

// applies waits until a member has applied some more entries.
func applies(ctx context.Context, m *cluster.Member, more uint64) error {
	first, err := m.Status(ctx)
	for now := first; err == nil && now.RaftAppliedIndex < first.RaftAppliedIndex+more; {
		now, err = m.Status(ctx)
	}
	return err
}

// TestReturns holds T1 while disks go back: each accident happens to some member under load, and another one is killed meanwhile.
func TestReturns(t *testing.T) {
	p := prepared(t)
	done := 0
	var j *journal.Journal
	if *results != "" {
		var err error
		if j, err = journal.Open(*results, p.dv, func([]byte) error { return nil }, func([]byte) error { done++; return nil }); err != nil {
			t.Fatal(err)
		}
		defer j.Close()
	}
	for ; done < *returns && !t.Failed(); done++ {
		t.Run(fmt.Sprint(done+1), func(t *testing.T) {
			dir := evidence(t)
			s := startTrips(t, cluster.Config{Binary: p.dv, Env: recovering, Dir: filepath.Join(dir, "cluster")}, time.Second)
			var names []string
			for _, i := range rand.Perm(len(accidents)) {
				s.step(accidents[i].name, func(ctx context.Context) error { return s.returns(ctx, accidents[i]) })
				names = append(names, accidents[i].name)
			}
			r := s.end()
			stopAll(s.c)
			if err := Validate(t.Context(), p.checker, r.History, r.DataDirs, filepath.Join(dir, "report")); err != nil {
				t.Error(err)
			}
			if !t.Failed() {
				if err := j.Add(names); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// returns has an accident happen to a member, which starts again, and kills another one in the second after that.
func (t *trips) returns(ctx context.Context, a accident) error {
	who := rand.Perm(members)
	m, killed, lives := t.c.Members()[who[0]], t.c.Members()[who[1]], t.c.Members()[who[2]]
	if err := errors.Join(a.do(ctx, m, func(d time.Duration) error { return settle(ctx, t.l, d) }), m.Start()); err != nil {
		return err
	}
	time.Sleep(rand.N(time.Second))
	killed.Kill()
	time.Sleep(rand.N(time.Second))
	if err := killed.Restart(ctx); err != nil {
		return err
	}
	took, err := caughtUp(ctx, t.c, m)
	t.Logf("%s: %s; %s was killed: %v", m.Name, a.name, killed.Name, took)
	return errors.Join(err, named(ctx, m, lives), named(ctx, m, m))
}

// TestRestored: clusters that are restored from a snapshot, or forced to one member, start as with stock etcd: nobody is taken for one
// whose disk went back.
func TestRestored(t *testing.T) {
	p := prepared(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*readTimeout)
	defer cancel()
	c, err := cluster.New(ctx, cluster.Config{Binary: p.dv})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	first := c.Members()[0]
	if err := write(ctx, first, 50); err != nil {
		t.Fatal(err)
	}
	saved := filepath.Join(t.TempDir(), "saved.db")
	if out, err := exec.CommandContext(ctx, filepath.Join(filepath.Dir(p.dv), "etcdctl"), "--endpoints="+first.ClientURL, "snapshot", "save", saved).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := write(ctx, first, 50); err != nil {
		t.Fatal(err)
	}
	stopAll(c)
	var all []string
	for _, m := range c.Members() {
		all = append(all, m.Name+"="+m.PeerURL)
	}
	for _, m := range c.Members() {
		restore := exec.CommandContext(ctx, filepath.Join(filepath.Dir(p.dv), "etcdutl"), "snapshot", "restore", saved, "--data-dir="+m.DataDir(),
			"--name="+m.Name, "--initial-advertise-peer-urls="+m.PeerURL, "--initial-cluster="+strings.Join(all, ","))
		if err := os.RemoveAll(m.DataDir()); err != nil {
			t.Fatal(err)
		}
		if out, err := restore.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
	}
	whole := func(what string, members ...*cluster.Member) {
		t.Helper()
		for _, m := range members {
			if err := errors.Join(m.WaitReady(ctx), write(ctx, m, 3)); err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			if states, err := m.States(ctx); err != nil || len(states) != 1 {
				t.Errorf("%s: %s shows %d transports: %v", what, m.Name, len(states), err)
			} else if len(states[0].Rollbacks) > 0 {
				t.Errorf("%s: %s says %+v", what, m.Name, states[0].Rollbacks)
			}
		}
	}
	whole("restored", c.Members()...)

	stopAll(c)
	forced := filepath.Join(t.TempDir(), "etcd")
	if err := os.WriteFile(forced, fmt.Appendf(nil, "#!/bin/sh\nexec %s \"$@\" --force-new-cluster\n", p.dv), 0o755); err != nil {
		t.Fatal(err)
	}
	first.SetBinary(forced)
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	whole("forced", first)
	first.Stop()
	first.SetBinary(p.dv)
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	whole("started again", first)
}

package swap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/cluster"
)

// trips are members that serve their clients in one round trip, while those are at two members, and what happens to the cluster.
type trips struct {
	*testing.T
	c    *cluster.Cluster
	l    *load
	pace time.Duration // how long the load goes on after each step
}

// build returns a program of the members.
func build(t *testing.T, p cluster.Program) string {
	t.Helper()
	binary, err := cluster.Build(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// startTrips starts a cluster with a short pause between etcd's checks for corruption.
func startTrips(t *testing.T, cfg cluster.Config, pace time.Duration) *trips {
	t.Helper()
	cfg.Size, cfg.Args = members, []string{"--corrupt-check-time=1s"}
	env := map[string]string{"ETCD_DV_EARLY_COMMIT": "on"} // A stock member would refuse the flag.
	maps.Copy(env, cfg.Env)
	cfg.Env = env
	c, err := cluster.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() { // what members have logged is evidence
			stopAll(c)
			return
		}
		c.Close()
	})
	l, err := startLoad(t.Context(), c, defaultClients, defaultPace, c.Members()[:2]...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.end() })
	return &trips{t, c, l, pace}
}

// step does something to the cluster, after which writes must be acknowledged again.
func (t *trips) step(what string, do func(ctx context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
	defer cancel()
	err := do(ctx)
	if err == nil {
		err = settle(ctx, t.l, t.pace)
	}
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// leader is who leads, and a follower with clients.
func (t *trips) leader(ctx context.Context) (leads, follows *cluster.Member) {
	t.Helper()
	leads, err := t.c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	follows = t.c.Members()[0]
	if follows == leads {
		follows = t.c.Members()[1]
	}
	return leads, follows
}

// clients are one of the leader, and one of that follower. They last as long as ctx.
func (t *trips) clients(ctx context.Context) (leads, follows *clientv3.Client) {
	t.Helper()
	of := func(m *cluster.Member) *clientv3.Client {
		c, err := m.Client()
		if err != nil {
			t.Fatal(err)
		}
		context.AfterFunc(ctx, func() { c.Close() })
		return c
	}
	l, f := t.leader(ctx)
	return of(l), of(f)
}

// transfer has a follower lead.
func (t *trips) transfer(ctx context.Context) error {
	_, follows := t.leader(ctx)
	return moveLeader(ctx, t.c, follows)
}

// kill ends the leader and starts it again.
func (t *trips) kill(ctx context.Context) error {
	leads, _ := t.leader(ctx)
	leads.Kill()
	if err := settle(ctx, t.l, t.pace); err != nil {
		return err
	}
	return leads.Restart(ctx)
}

// leaseTTL, in seconds, is longer than a test.
const leaseTTL = 1200

// leases are granted and revoked at a follower, and the leader is asked about them at once.
func (t *trips) leases(ctx context.Context) error {
	renews, grants := t.clients(ctx)
	var errs []error
	for i := range 30 {
		l, err := grants.Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		if i%2 == 1 { // else the renewal comes first
			all, err := renews.Leases(ctx)
			if err != nil {
				return err
			}
			if !slices.Contains(all.Leases, clientv3.LeaseStatus{ID: l.ID}) {
				errs = append(errs, fmt.Errorf("lease %d is not listed by the leader", i))
			}
		}
		if _, err := renews.KeepAliveOnce(ctx, l.ID); err != nil {
			errs = append(errs, fmt.Errorf("lease %d, renewed: %w", i, err))
		}
		if left, err := renews.TimeToLive(ctx, l.ID); err != nil {
			return err
		} else if left.TTL <= 0 {
			errs = append(errs, fmt.Errorf("lease %d is not known to the leader", i))
		}
		if _, err := grants.Revoke(ctx, l.ID); err != nil {
			return err
		}
		if _, err := renews.KeepAliveOnce(ctx, l.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			errs = append(errs, fmt.Errorf("lease %d was revoked, and its renewal gave: %v", i, err))
		}
	}
	return errors.Join(errs...)
}

// end checks what clients saw, that etcd found nothing corrupt, and that it was worth it.
func (t *trips) end() *Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
	defer cancel()
	early := 0
	for _, m := range t.c.Members() {
		if st, err := m.Status(ctx); err != nil {
			t.Fatal(err)
		} else if len(st.Errors) > 0 {
			t.Errorf("%s has alarms: %v", m.Name, st.Errors)
		}
		states, err := m.States(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range states {
			t.Logf("%s: %+v", m.Name, *s.Follower)
			if s.Follower.EarlyCommits > 0 && s.Follower.QuorumReads > 0 {
				early++
			}
		}
	}
	if early == 0 {
		t.Error("no client was served in one round trip")
	}
	r := &Report{History: &History{Clients: t.l.end()}, DataDirs: map[string]string{}}
	if err := r.readBack(t.Context(), t.c, t.l); err != nil {
		t.Fatal(err)
	}
	if err := CheckHistory(r.History); err != nil {
		t.Error(err)
	}
	return r
}

// TestOneRoundTrip holds T1 while followers learn of commits early and answer reads by a majority.
func TestOneRoundTrip(t *testing.T) {
	dv, stock := build(t, cluster.EtcdDV), build(t, cluster.Etcd)
	s := startTrips(t, cluster.Config{Binary: dv, Dir: filepath.Join(t.TempDir(), "cluster")}, time.Second/2)
	s.step("leases", s.leases)
	for range 8 {
		s.step("another leader", s.transfer)
	}
	s.step("kill the leader", s.kill)
	last := s.c.Members()[members-1]
	for _, binary := range []string{stock, dv} {
		s.step("restart with "+filepath.Base(binary), func(ctx context.Context) error {
			last.Stop()
			last.SetBinary(binary)
			return last.Restart(ctx)
		})
		s.step("kill the leader", s.kill)
	}
	s.step("leases", s.leases)
	s.end()
}

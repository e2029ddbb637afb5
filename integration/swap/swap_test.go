//go:build long

package swap

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/netns"
	"github.com/raftdv/dv/internal/testenv"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// preparedEnv names the file that go run -C integration ./suites --prepare
// --suite e2e,validate printed.
const preparedEnv = "RAFTDV_SUITES_PREPARED"

// dirEnv names a folder for evidence that outlives the test.
const dirEnv = "RAFTDV_SWAP_DIR"

var from = flag.String("from", "", "an older etcd-dv that TestRollingSwap begins with, in place of stock etcd")

type programs struct{ stock, dv, checker string }

func prepared(t *testing.T) programs {
	t.Helper()
	path := os.Getenv(preparedEnv)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v: make rolling-swap sets %s", err, preparedEnv)
	}
	var p struct {
		Sets map[string]map[string]string `json:"sets"`
	}
	if err := json.Unmarshal(text, &p); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return programs{
		stock:   filepath.Join(p.Sets["stock"]["bin/e2e"], "etcd"),
		dv:      filepath.Join(p.Sets["dv"]["bin/e2e"], "etcd"),
		checker: p.Sets["stock"]["validate"],
	}
}

// evidence returns a folder that is kept if the caller named one, or if the
// test failed.
func evidence(t *testing.T) string {
	t.Helper()
	if dir := os.Getenv(dirEnv); dir != "" {
		dir = filepath.Join(dir, filepath.Base(t.Name()))
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	dir, err := os.MkdirTemp("", "raftdv-swap-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("evidence: %s", dir)
			return
		}
		os.RemoveAll(dir)
	})
	return dir
}

// TestRollingSwap holds T1 and T2 of the protocol: no acknowledged write is
// lost, the history is linearizable, and members are swapped in either
// direction while the cluster works.
func TestRollingSwap(t *testing.T) {
	p := prepared(t)
	for _, c := range []struct {
		name string
		tls  bool
	}{{"clear", false}, {"tls", true}} {
		t.Run(c.name, func(t *testing.T) {
			dir := evidence(t)
			r, err := Run(t.Context(), Config{Stock: cmp.Or(*from, p.stock), DV: p.dv, Dir: filepath.Join(dir, "cluster"), TLS: c.tls, Env: settings()}, t.Output())
			if err != nil {
				t.Fatal(err)
			}
			if err := CheckHistory(r.History); err != nil {
				t.Error(err)
			}
			checkRoutes(t, r)
			judge := func(h *History) error {
				return Validate(t.Context(), p.checker, h, r.DataDirs, filepath.Join(dir, "report"))
			}
			if err := judge(r.History); err != nil {
				t.Error(err)
			}
			if t.Failed() {
				return
			}
			dir = t.TempDir() // the report stays that of the true history
			for name, plant := range plants {
				h, err := plant.in(r.History)
				if err != nil {
					t.Fatalf("plant %s: %v", name, err)
				}
				if err := judge(h); plant.linearizable != (err == nil) || err != nil && !errors.Is(err, ErrNotLinearizable) {
					t.Errorf("%s: etcd's checker says %v", name, err)
				}
				if err := CheckHistory(h); !errors.Is(err, plant.want) {
					t.Errorf("%s: the check of histories says %v, want %v", name, err, plant.want)
				}
			}
		})
	}
}

// apart is how far apart members are: a round trip between regions.
const apart = 50 * time.Millisecond

// TestFar holds T1 on members that are far apart and serve their clients in one round trip all the same, over udp, while
// leaders are killed and replaced.
func TestFar(t *testing.T) {
	p := prepared(t)
	testenv.Require(t, testenv.TUN()...)
	n, err := netns.NewEmulated(t.Context(), members)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	n.Set(netns.Shape{Delay: apart / 2})
	dir := evidence(t)
	s := startTrips(t, cluster.Config{Binary: p.dv, Dir: filepath.Join(dir, "cluster"), Place: n.Place}, 2*time.Second)
	s.step("renewals", s.renewals)
	s.step("backups", s.backups)
	for range 5 {
		s.step("leases", s.leases)
		s.step("another leader", s.transfer)
		s.step("kill the leader", s.kill)
	}
	taken, err := routes(t.Context(), s.c.Members(), s.c.Members())
	if want := members * (members - 1); err != nil || taken.Fabric != want {
		t.Errorf("%d routes are fabrics, want %d: %v", taken.Fabric, want, err)
	}
	r := s.end()
	stopAll(s.c)
	if err := Validate(t.Context(), p.checker, r.History, r.DataDirs, filepath.Join(dir, "report")); err != nil {
		t.Error(err)
	}
}

// renewals take no longer than in etcd while other leases come and go at a follower: no round trip at the leader, and one
// at a follower. A client's renewals are served one after the other, so with one more its leases would run out.
func (t *trips) renewals(ctx context.Context) error {
	leads, follows := t.clients(ctx)
	kept, err := follows.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for range 8 {
		others.Go(func() {
			for ctx.Err() == nil {
				l, err := follows.Grant(ctx, leaseTTL)
				if err == nil {
					_, err = follows.Revoke(ctx, l.ID)
				}
				if err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	var errs []error
	for trips, c := range []*clientv3.Client{leads, follows} {
		const renewals = 100
		begin := time.Now()
		for range renewals {
			if _, err := c.KeepAliveOnce(ctx, kept.ID); err != nil {
				return err
			}
		}
		took, limit := time.Since(begin)/renewals, time.Duration(trips)*apart+apart/4
		t.Logf("a renewal of %d round trips takes %v", trips, took)
		if took > limit {
			errs = append(errs, fmt.Errorf("a renewal of %d round trips took %v, want at most %v", trips, took, limit))
		}
	}
	return errors.Join(errs...)
}

// backups that are taken at the leader have what a follower has just acknowledged.
func (t *trips) backups(ctx context.Context) error {
	leads, follows := t.clients(ctx)
	for range 5 {
		l, err := follows.Grant(ctx, leaseTTL) // a key would have to be in the clients' history
		if err != nil {
			return err
		}
		snapshot, err := leads.SnapshotWithVersion(ctx)
		if err != nil {
			return err
		}
		data, err := io.ReadAll(snapshot.Snapshot)
		if err = errors.Join(err, snapshot.Snapshot.Close()); err != nil {
			return err
		}
		if !bytes.Contains(data, binary.BigEndian.AppendUint64(nil, uint64(l.ID))) {
			return fmt.Errorf("the leader's snapshot lacks lease %x", l.ID)
		}
	}
	return nil
}

// settings passes the transport's settings on to the members.
func settings() map[string]string {
	env := map[string]string{}
	for _, kv := range os.Environ() {
		if name, value, _ := strings.Cut(kv, "="); strings.HasPrefix(name, etcdhook.EnvPrefix) {
			env[name] = value
		}
	}
	return env
}

// checkRoutes: a swap that never left rafthttp, or that sent frames to a stock
// peer, proves nothing. Nor does one in which two builds of etcd-dv never spoke over a fabric.
func checkRoutes(t *testing.T, r *Report) {
	t.Helper()
	if os.Getenv(etcdhook.FlagToEnv("dv-mode")) == string(etcdhook.Off) {
		t.Log("the transport is switched off: routes are not checked")
		return
	}
	switch i := slices.IndexFunc(r.Steps, func(s StepReport) bool { return s.Routes.Wrong > 0 }); {
	case *from == "" && i >= 0:
		t.Errorf("%s of %s: %d fabrics to stock peers", r.Steps[i].What, r.Steps[i].Member, r.Steps[i].Routes.Wrong)
	case *from != "" && i < 0:
		t.Errorf("no route to a member on %s was a fabric", *from)
	}
	last := r.Steps[len(r.Steps)-1].Routes
	if want := members * (members - 1); last.Fabric != want {
		t.Errorf("in the end %d of %d routes are fabrics: %+v", last.Fabric, want, last)
	}
}

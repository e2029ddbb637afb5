//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestScheduleHasTheConfiguredRatesAndSizes(t *testing.T) {
	cfg := DefaultLatency()
	cfg.Duration = 100 * time.Second
	requests := cfg.schedule(1)
	if !slices.Equal(requests, cfg.schedule(1)) || slices.Equal(requests, cfg.schedule(2)) {
		t.Error("the seed does not determine the requests")
	}

	writes := make([]int, cfg.Members)
	reads := make([]int, cfg.Members)
	for _, r := range requests {
		switch {
		case r.size == 0:
			reads[r.server]++
		case r.size < 2<<10 || r.size > 10<<10:
			t.Fatalf("a write has %d bytes, want 2 to 10 KiB", r.size)
		default:
			writes[r.server]++
		}
	}

	isNear := func(got, want int) bool { return got > want*95/100 && got < want*105/100 }
	for i := range cfg.Members {
		if !isNear(writes[i], 10_000) || !isNear(reads[i], 5_000) {
			t.Errorf("client %d has %d writes and %d reads, want about 10,000 and 5,000", i, writes[i], reads[i])
		}
	}
}

// staleKV answers reads as a member would that lacks the last write.
type staleKV struct{ clientv3.KV }

func (kv staleKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	resp, err := kv.KV.Get(ctx, key, opts...)
	if err == nil {
		resp.Header.Revision--
	}
	return resp, err
}

// These are the negative controls of the load. An election during the turn must not excuse a wrong answer.
func TestLatencyLoadDetectsWrongAnswers(t *testing.T) {
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	p := Programs{Stock: stock, Dir: testenv.ShortTempDir(t)}
	s, err := openSystem(t.Context(), Stock, p, clusterSpec{members: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()

	write := apiRequest{size: minObjectBytes}
	read := apiRequest{}
	for name, tc := range map[string]struct {
		plant   func(*apiServers) error
		request apiRequest
		want    error
	}{
		"correct write": {request: write},
		"correct read":  {request: read},
		"stale read": {
			plant: func(a *apiServers) error {
				a.conns[0].KV = staleKV{a.conns[0].KV}
				s.term--
				return nil
			},
			request: read,
			want:    errStaleRead,
		},
		"lost write": {
			plant: func(a *apiServers) error {
				_, err := a.conns[0].Delete(a.ctx, a.store.keys[0])
				s.term--
				return err
			},
			request: write,
			want:    ledger.ErrLost,
		},
		"additional event": {
			plant: func(a *apiServers) error {
				a.events.add(time.Millisecond)
				return nil
			},
			request: read,
			want:    errWrongWork,
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer func(term uint64) { s.term = term }(s.term)
			a := startOneAPIServer(t, s)
			if tc.plant != nil {
				if err := tc.plant(a); err != nil {
					t.Fatal(err)
				}
			}

			repeats, err := s.inOneTerm(t.Context(), nil, func() error { return a.send([]apiRequest{tc.request}) })
			if !errors.Is(err, tc.want) || repeats != 0 {
				t.Errorf("got %v after %d repetitions, want %v at once", err, repeats, tc.want)
			}
		})
	}
}

// startOneAPIServer starts a client of a store that has a single object.
func startOneAPIServer(t *testing.T, s *system) *apiServers {
	t.Helper()
	conns, err := s.connect(1, s.leader)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conns.close)

	store := newObjectStore(s.ledger, 1)
	if err := store.fill(t.Context(), conns[0]); err != nil {
		t.Fatal(err)
	}
	a, err := startAPIServers(t.Context(), store, conns)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.stop)
	return a
}

// Only a leader change may cause a retry, and the retries must be bounded.
func TestMeasurementIsRetriedOnlyAfterLeaderChange(t *testing.T) {
	const maxRepeats = 5
	broken := errors.New("broken")
	for name, tc := range map[string]struct {
		errs  []error // outcome of each successive measurement
		waits error
		want  error
		tries int
	}{
		"first attempt succeeds": {[]error{nil}, nil, nil, 1},
		"third attempt succeeds": {[]error{errLeaderChanged, errLeaderChanged, nil}, nil, nil, 3},
		"never":                  {slices.Repeat([]error{errLeaderChanged}, maxRepeats+2), nil, errLeaderChanged, maxRepeats + 1},
		"another error":          {[]error{broken, nil}, nil, broken, 1},
		"cluster never settles":  {[]error{errLeaderChanged, nil}, broken, broken, 1},
	} {
		tries := 0
		n, err := retryUntilStable(maxRepeats, func() error { tries++; return tc.errs[tries-1] }, func(error) error { return tc.waits })
		if !errors.Is(err, tc.want) || tries != tc.tries || n != tries-1 {
			t.Errorf("%s: got %v, %v after %d attempts", name, n, err, tries)
		}
	}
}

func TestLatencyConfigReportsAllErrors(t *testing.T) {
	err := LatencyConfig{
		Settings: []string{"floppy/1ms", "sync:1ms", "sync:1ms/1m"},
		Members:  1,
		Clients:  "home",
		Reads:    -1,
		Pairs:    -1,
		Turns:    -1,
	}.Validate()
	for _, want := range []string{
		`"floppy"`, `"sync:1ms"`, `"sync:1ms/1m"`, "1 members", `"home"`, "0 writes", "-1 reads", "-1 pairs", "-1 turns",
		"duration", "stock etcd", "etcd-dv",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultLatency()
	if cfg.Stock, cfg.DV = self, self; cfg.Validate() != nil {
		t.Errorf("the default configuration is invalid: %v", cfg.Validate())
	}
}

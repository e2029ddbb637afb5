//go:build e2e

package demo

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/sweep"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func etcdDV(t *testing.T) string {
	t.Helper()
	bin, err := cluster.Build(t.Context(), cluster.EtcdDV)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

func stock(t *testing.T) string {
	t.Helper()
	bin, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

func TestRunPrintsEachStep(t *testing.T) {
	variants := map[string]struct {
		cfg    Config
		routes []string
	}{
		"plaintext": {Config{Stock: stock(t)}, []string{"repeating with stock etcd", "times as long", "DAMAGED: member", "m1 was named after", "election            1 round", "m1 -> m2: udp", "m2 -> m3: udp", "m3 -> m1: udp"}},
		"tls":       {Config{TLS: true}, []string{"m1 -> m2: udp", "m2 -> m3: udp", "m3 -> m1: udp"}},
		"ordered":   {Config{Ordered: true}, []string{"all 3 members delivered the same messages in the same order"}},
		"stream":    {Config{Args: []string{"--dv-fabrics=stream"}}, []string{"m1 -> m2: stream", "m3 -> m1: stream"}},
		"off":       {Config{Args: []string{"--dv-mode=off"}}, []string{"m1 -> all peers: stock rafthttp", "m3 -> all peers: stock rafthttp"}},
	}

	for _, name := range sweep.Size([]string{"plaintext", "ordered"}, slices.Sorted(maps.Keys(variants))) {
		tc := variants[name]
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			cfg := tc.cfg
			cfg.Binary, cfg.Load, cfg.Deadline = etcdDV(t), time.Second, 2*time.Second
			if err := Run(t.Context(), cfg, &out); err != nil {
				t.Fatalf("%v\n%s", err, out.String())
			}
			for _, want := range append([]string{
				"starting 3 members", "watch it at http://127.0.0.1:", "puts acknowledged", "kill -9 of the leader",
				"first put acknowledged", "requests failed, the slowest took", "  sequential clients  ", "is back", "none lost", "stopping all members",
			}, tc.routes...) {
				if !strings.Contains(out.String(), want) {
					t.Errorf("output does not contain %q:\n%s", want, out.String())
				}
			}
		})
	}
}

func TestDemoThatKeepsClusterRunningReturnsWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &watcher{on: "stays up until", do: cancel}
	err := Run(ctx, Config{Binary: etcdDV(t), Load: time.Second, Stay: true, Etcdctl: "/nowhere/etcdctl"}, out)
	if err != nil || ctx.Err() == nil {
		t.Errorf("Run() = %v with context error %v, want nil after cancellation\n%s", err, ctx.Err(), out.String())
	}
	for _, want := range []string{"export ETCDCTL_ENDPOINTS=http://127.0.0.1:", "etcdctl put greeting hello", "make etcdctl", "raftdv status\n", "kill -9 "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, out.String())
		}
	}
}

// An interrupted run has not verified the writes, so it must not report success.
func TestInterruptedRunFails(t *testing.T) {
	for _, at := range []string{"starting 3 members", "writing for", "kill -9 of the leader", "again, under load"} {
		t.Run(at, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			out := &watcher{on: at, do: cancel}
			err := Run(ctx, Config{Binary: etcdDV(t), Load: 500 * time.Millisecond}, out)
			if !errors.Is(err, context.Canceled) {
				t.Errorf("Run() = %v, want context.Canceled\n%s", err, out.String())
			}
		})
	}
}

// A watcher is an io.Writer that calls do when the written text contains the string on.
type watcher struct {
	strings.Builder
	on string
	do func()
}

func (w *watcher) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.on) {
		w.do()
	}
	return w.Builder.Write(p)
}

func TestConfigReportsAllErrors(t *testing.T) {
	if err := (Config{}).Validate(); err != nil {
		t.Error(err)
	}
	err := Config{Members: 2, Load: -1, Deadline: -1}.Validate()
	for _, want := range []string{"2 members cannot tolerate a failure", "load of -1ns", "deadline of -1ns"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}

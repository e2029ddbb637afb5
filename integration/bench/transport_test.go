//go:build e2e

package bench

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/measure"
)

var testLoad = DefaultTransport().load()

// short returns a configuration that is long enough to test the benchmark, but too short for a
// meaningful comparison.
func short(ports ...string) TransportConfig {
	cfg := DefaultTransport()
	cfg.Ports, cfg.Members, cfg.Scheme, cfg.Pairs, cfg.Duration = ports, []int{3}, HTTP, 3, 60*time.Millisecond
	return cfg
}

func TestHTTPSUsesTLS(t *testing.T) {
	certs, remove, err := certificates(true)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	g, err := openGroup(t.Context(), stockSystem("stock"), 2, certs)
	if err != nil {
		t.Fatal(err)
	}
	defer g.close()
	if _, err := runPingpong(t.Context(), g, defaultSize, 20*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	// As a negative control, a peer without TLS must be unable to connect.
	m := g.leader()
	m.urls[0].Scheme = "http"
	alone := &group{sys: stockSystem("stranger")}
	stranger, err := alone.openMember(9, 2, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.server.close()
	defer stranger.tr.Stop()
	stranger.tr.AddPeer(m.id, m.urls.StringSlice())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	alone.members = []*member{stranger}
	if err := alone.waitReady(ctx); err == nil {
		t.Error("a peer without TLS connected to a group with TLS")
	}
}

func TestTransportBenchmarkReportsEveryCombinationOfSettings(t *testing.T) {
	cfg := short(PortRafthttp)
	cfg.Members, cfg.Scheme, cfg.Pairs = []int{2, 3}, BothSchemes, 1
	var progress []string
	cfg.Progress = func(format string, _ ...any) { progress = append(progress, format) }
	var got []string
	err := RunTransport(t.Context(), cfg, func(r measure.Result) {
		got = append(got, r.Name)
		for _, m := range TransportMetrics {
			if x, ok := r.Ours[m.Name]; !ok || x <= 0 {
				t.Errorf("%s: %s = %v (reported: %v), want a positive value", r.Name, m.Name, x, ok)
			}
			if lo := r.Ratio[m.Name].Lo; m.Title != "" && lo <= 0 {
				t.Errorf("%s: the ratio of %s has the lower bound %v, want a positive one", r.Name, m.Name, lo)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	want := cfg.cells(0)
	if len(got) != 4 || len(got) != len(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	for i := range got {
		if got[i] != want[i].String() {
			t.Errorf("got %v, want %v", got[i], want[i])
		}
	}
	if len(progress) != len(want) {
		t.Errorf("progress messages = %q, want one for each combination", progress)
	}
}

func TestRunTransportCanBeInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	stop := errors.New("enough")
	cfg := short(PortRafthttp)
	cfg.Duration = time.Hour
	cfg.Progress = func(string, ...any) { time.AfterFunc(300*time.Millisecond, func() { cancel(stop) }) }
	err := RunTransport(ctx, cfg, func(measure.Result) { t.Error("an interrupted run reported a result") })
	if !errors.Is(err, stop) {
		t.Error(err)
	}
}

func TestTransportConfigListsAllErrors(t *testing.T) {
	if err := DefaultTransport().Validate(); err != nil {
		t.Errorf("Validate() of the defaults = %v, want nil", err)
	}
	err := TransportConfig{
		Config: Config{Ports: []string{"pigeon"}, Members: []int{1}, Size: 3, Scheme: "wax", Pairs: -1, Duration: -1},
		Window: 1,
	}.Validate()
	for _, want := range []string{
		`"pigeon" is unknown`, "1 members", "3 bytes", `"wax"`, "window of 1", "-1 pairs", "the duration -1ns",
		"spin time 0s",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not mention %s: %v", want, err)
		}
	}
}

func TestDefaultRunTakesOneToThreeMinutes(t *testing.T) {
	if d := DefaultTransport().Estimate(); d < time.Minute || d > 3*time.Minute {
		t.Errorf("Estimate() of the defaults = %v, want one to three minutes", d)
	}
}

// Messages must not change while they are in flight or a transport may still reference them.
func TestMessageFactoryDoesNotReuseRecentMessages(t *testing.T) {
	const window = 4
	to := []*member{{id: 2}, {id: 3}}
	m := newMessageFactory(1, to, 16, window)
	var sent []*raftpb.Message
	check := func(last uint64, steps int) {
		t.Helper()
		for i, msg := range sent[len(sent)-steps*len(to):] {
			want := last - uint64(steps) + 1 + uint64(i/len(to))
			if got, err := entryIndex(msg, 16); err != nil || got != want || msg.GetTo() != uint64(to[i%2].id) || msg.GetFrom() != 1 {
				t.Fatalf("a message for one of the last %d entries up to index %d was overwritten: %v, %v", steps, last, msg, err)
			}
		}
	}
	for index := uint64(1); index <= 3*(window+reuseDelay); index++ {
		sent = append(sent, m.step(index)...)
		check(index, int(min(index, window+reuseDelay)))
	}
	// As a negative control, the memory of sufficiently old messages must be reused.
	if old := sent[len(sent)-(window+reuseDelay)*len(to)+1]; old != m.step(9)[1] {
		t.Error("the factory never reuses memory")
	}
}

// Every transport configuration (port) must deliver messages over http and https, from the minimum
// size to sizes that exceed its buffers.
func TestEveryTransportDeliversAllMessageSizes(t *testing.T) {
	certs, remove, err := certificates(true)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	for _, p := range ports {
		for _, c := range (&Config{Ports: []string{p.name}, Members: []int{3}, Scheme: BothSchemes}).cells(0) {
			t.Run(p.name+"/"+schemeName(c.https), func(t *testing.T) {
				tls := certs
				if !c.https {
					tls = nil
				}
				g, err := openGroup(t.Context(), p.make(0), 3, tls)
				if err != nil {
					t.Fatal(err)
				}
				defer g.close()
				// Few entries are in flight at a time, because this test is not about queue
				// capacity.
				for _, l := range []load{{minSize, 8, false}, {defaultSize, 8, true}, {3000, 8, false}, {50_000, 4, false}} {
					if res, err := runFlood(t.Context(), g, l, 20*time.Millisecond); err != nil || res.perSecond <= 0 || res.sent == 0 {
						t.Fatalf("%+v: %+v, %v", l, res, err)
					}
				}
				if res, err := runPingpong(t.Context(), g, defaultSize, 20*time.Millisecond); err != nil || res.sent == 0 {
					t.Fatalf("%+v, %v", res, err)
				}
			})
		}
	}
}

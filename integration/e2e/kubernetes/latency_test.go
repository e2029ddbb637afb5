//go:build long

package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/internal/dev/testenv"
)

var writeRate = flag.Float64("write-rate", 100, "creates and updates per second at all API servers together, in the latency test")

const (
	// Each system has latencyTurns turns of latencyTurn, each after a warm-up of latencyWarmUp.
	latencyTurns  = 2
	latencyTurn   = 10 * time.Second
	latencyWarmUp = 2 * time.Second
	// payloadBytes is the size of the data in a ConfigMap.
	payloadBytes = 2000
)

// TestAPILatencyOnEmulatedDisk reports the latency of creates and updates at a fixed rate. The same
// API servers use stock etcd and etcd-dv in turn. The test fails if a request fails.
func TestAPILatencyOnEmulatedDisk(t *testing.T) {
	requirePrograms(t)
	testenv.Require(t, testenv.SlowDisks()...)
	disk := slowdisk.Model{Kind: slowdisk.Block, Delay: time.Millisecond}
	stockBinary := build(t, cluster.Etcd)
	s := newSiteOnDisks(t, members, stockBinary, &disk)
	var w writer
	for _, n := range s.members {
		w.servers = append(w.servers, startStacked(n))
	}
	for slot := range maxInFlight {
		w.servers[0].create(configMaps, configMap(fmt.Sprint("updated-", slot)))
	}
	running := stock
	creates, updates := map[string]measure.Values{}, map[string]measure.Values{}
	all := []string{stock, dv}
	binaries := map[string]string{stock: stockBinary, dv: s.binaries[s.dvImage]}
	must(t, measure.InTurn(latencyTurns, all, func(_ int, system string) error {
		if system != running {
			s.replaceMembers(binaries[system])
			running = system
		}
		s.awaitIdle(w.servers)
		if _, err := w.run(t.Context(), latencyWarmUp); err != nil {
			return err
		}
		latencies, err := w.run(t.Context(), latencyTurn)
		for i, ms := range latencies {
			if isCreate(i) {
				creates[system] = append(creates[system], ms)
			} else {
				updates[system] = append(updates[system], ms)
			}
		}
		t.Logf("%s: the median of %d requests is %.1f ms", system, len(latencies), latencies.Stat("p50"))
		return err
	}))
	fmt.Printf("\nAPI latency in ms at %v writes per second on the emulated disk %v, with the ratio to stock etcd:\n\n", *writeRate, disk)
	fmt.Println("| etcd | create: p50 | p99 | update: p50 | p99 |\n| --- | --- | --- | --- | --- |")
	for _, system := range all {
		fmt.Printf("| %s |", system)
		for _, of := range []map[string]measure.Values{creates, updates} {
			for _, stat := range []string{"p50", "p99"} {
				fmt.Printf(" %.1f (%.2f) |", of[system].Stat(stat), of[system].Stat(stat)/of[stock].Stat(stat))
			}
		}
		fmt.Println()
	}
	fmt.Println()
}

// replaceMembers restarts the members one after the other with another binary and additional flags.
func (s *site) replaceMembers(binary string, flags ...string) {
	for _, n := range s.leaderLast() {
		n.processes[etcd].End(syscall.SIGTERM, gracePeriod)
		n.startPod(etcd, binary, flags...)
		n.awaitMember()
	}
}

// awaitIdle waits until the API servers are connected to etcd, and the members have finished the
// writes that follow their start.
func (s *site) awaitIdle(servers []*server) {
	var pids []int
	for _, api := range servers {
		api.await(apiServer, func() error { return api.get("/api/v1/namespaces/default", nil) })
		pids = append(pids, api.member.processes[etcd].Pid())
	}
	must(s.t, measure.AwaitIdle(s.t.Context(), pids...))
}

// A writer creates and updates ConfigMaps alternately, through all API servers in turn.
type writer struct {
	servers []*server
	runs    int
}

func isCreate(number int) bool { return number%2 == 0 }

// run sends requests for the duration d, and returns their latencies in the order in which they
// were due.
func (w *writer) run(ctx context.Context, d time.Duration) (measure.Values, error) {
	w.runs++
	return load.FixedRate{Rate: *writeRate, Slots: maxInFlight}.Run(ctx, d, func(ctx context.Context, number, slot int) (err error) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		s := w.servers[number%len(w.servers)]
		if isCreate(number) {
			_, err = s.do(ctx, http.MethodPost, configMaps, configMap(fmt.Sprint("created-", w.runs, "-", number)))
		} else {
			name := fmt.Sprint("updated-", slot)
			_, err = s.do(ctx, http.MethodPut, configMaps+"/"+name, configMap(name))
		}
		return err
	})
}

// configMap is like object, but adds payloadBytes of data.
func configMap(name string) string {
	return fmt.Sprintf(`{"data": {"payload": %q}, %s`, strings.Repeat("x", payloadBytes), strings.TrimPrefix(object(name), "{"))
}

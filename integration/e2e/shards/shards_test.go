//go:build e2e

package shards

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"go.uber.org/goleak"
)

const (
	// faultTime is the minimum length of a fault. It exceeds the time to detect one.
	faultTime = 800 * time.Millisecond
	// progressWrites is the number of writes that must succeed during each fault and after it.
	progressWrites = 20
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A run is a cluster under load.
type run struct {
	*hosts
	history *history
	ctx     context.Context // done when the load must end
	cancel  func()
	workers sync.WaitGroup
	moves   atomic.Int64
}

// startRun starts hosts and clients. The clients append query to the path of each read.
func startRun(t *testing.T, query string) *run {
	r := &run{hosts: startHosts(t), history: newHistory()}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	t.Cleanup(r.workers.Wait)
	for id := range numHosts * clientsPerHost {
		c := r.newClient(id, 1+id%numHosts, query)
		r.workers.Go(func() { c.run(r.ctx) })
	}
	r.awaitProgress("at the start")
	return r
}

func (r *run) newClient(id, host int, query string) *client {
	return &client{id: id, host: host, hosts: r.hosts, history: r.history, query: query, seen: map[string]string{}}
}

// awaitProgress waits until progressWrites more writes have succeeded.
func (r *run) awaitProgress(when string) {
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	for want := r.history.count(written) + progressWrites; r.history.count(written) < want; {
		if r.checkRunning(); !pause(ctx, pollInterval) {
			r.t.Fatalf("fewer than %d writes succeeded in %v %s", progressWrites, patience, when)
		}
	}
}

// hold keeps a fault in place for faultTime, and until the other hosts have made progress.
func (r *run) hold(fault string, id int) {
	end := time.Now().Add(faultTime)
	r.awaitProgress(fmt.Sprintf("while host %d was %s", id, fault))
	pause(r.ctx, time.Until(end))
}

func (r *run) killOne(id int) {
	r.kill(id)
	r.hold("down", id)
	r.start(id)
}

func (r *run) pauseOne(id int) {
	must(r.t, r.processes[id].Signal(syscall.SIGSTOP))
	r.hold("paused", id)
	must(r.t, r.processes[id].Signal(syscall.SIGCONT))
}

func (r *run) cutOne(id int) {
	r.setCut(id, true)
	r.hold("cut off", id)
	r.setCut(id, false)
}

func (r *run) killAll(int) {
	for id := 1; id <= numHosts; id++ {
		r.kill(id)
	}
	for id := 1; id <= numHosts; id++ {
		r.start(id)
	}
}

type placement struct {
	Voters, Learners []int
}

func (r *run) placements() (all map[int]placement, err error) {
	body, err := r.insist(1+rand.IntN(numHosts), http.MethodGet, "/shards")
	if err != nil {
		return nil, err
	}
	return all, json.Unmarshal([]byte(body), &all)
}

// moveReplicas moves random replicas of one shard, and repeats each request until it succeeds. It
// returns the hosts that must have the shard afterwards.
func (r *run) moveReplicas(shard int, voters []int) []int {
	for pause(r.ctx, faultTime/4) {
		i, to := rand.IntN(len(voters)), 1+rand.IntN(numHosts)
		if slices.Contains(voters, to) {
			continue
		}
		if _, err := r.insist(to, http.MethodPost, fmt.Sprintf("/shards/%d/move/%d", shard, voters[i])); err != nil {
			r.t.Error(err)
			break
		}
		voters[i] = to
		r.moves.Add(1)
	}
	return slices.Sorted(slices.Values(voters))
}

// finish ends the load, reads all keys at every host, and checks the history.
func (r *run) finish() (porcupine.CheckResult, porcupine.LinearizationInfo) {
	r.cancel()
	r.workers.Wait()
	for id := 1; id <= numHosts; id++ {
		call := r.history.now()
		body, err := r.insist(id, http.MethodGet, "/keys")
		r.checkRunning()
		must(r.t, err)
		must(r.t, r.history.addScan(id, call, body))
	}
	r.t.Logf("operations: %v; moves: %d", r.history.counts, r.moves.Load())
	return porcupine.CheckOperationsVerbose(register, r.history.ops, patience)
}

// testFaults injects all kinds of faults in rounds, at least two, until the given time has passed.
func testFaults(t *testing.T, duration time.Duration) {
	const movingShards = 6
	r := startRun(t, "")
	initial, err := r.placements()
	must(t, err)
	var want [1 + numShards][]int
	for shard, p := range initial {
		if want[shard] = p.Voters; shard <= movingShards {
			r.workers.Go(func() { want[shard] = r.moveReplicas(shard, p.Voters) })
		}
	}
	faults, rounds := []func(int){r.killOne, r.pauseOne, r.cutOne, r.killAll}, 0
	for ; rounds < 2 || time.Since(r.history.start) < duration; rounds++ {
		for _, i := range rand.Perm(len(faults)) {
			faults[i](1 + rand.IntN(numHosts))
			r.awaitProgress("after a fault")
		}
	}
	t.Logf("faults: %d in %v", rounds*len(faults), time.Since(r.history.start).Round(time.Second))

	if result, info := r.finish(); result != porcupine.Ok {
		path := filepath.Join(t.ArtifactDir(), "history.html")
		must(t, porcupine.VisualizePath(register, info, path))
		t.Errorf("the result of the linearizability check is %s: see %s, which the flag -artifacts keeps", result, path)
	}
	for o, least := range map[outcome]int{read: 100, written: 100, swapped: 10, mismatch: 10, scanned: numHosts + 1, unknown: 1} {
		if got := r.history.count(o); got < least {
			t.Errorf("%d operations had the outcome %q, want at least %d", got, o, least)
		}
	}
	if got := r.moves.Load(); got < int64(2*rounds) {
		t.Errorf("%d moves completed in %d rounds of faults, want at least 2 per round", got, rounds)
	}
	final, err := r.placements()
	must(t, err)
	for shard, p := range final {
		if !slices.Equal(p.Voters, want[shard]) || len(p.Learners) > 0 {
			t.Errorf("shard %d has the placement %+v, want the voters %v", shard, p, want[shard])
		}
	}
}

func TestHistoryIsLinearizableUnderFaultsAndMoves(t *testing.T) { testFaults(t, 8*time.Second) }

// This is the negative control: a host that is cut off answers stale reads from its old data.
func TestStaleReadsAreNotLinearizable(t *testing.T) {
	r := startRun(t, "?stale")
	r.setCut(1, true)
	r.hold("cut off", 1)
	// The host's own clients may be waiting for writes, so others read all keys.
	var reads sync.WaitGroup
	for i, key := range r.history.usedKeys() {
		c := r.newClient(numHosts*clientsPerHost+i, 1, "?stale")
		reads.Go(func() { c.get(r.ctx, operation{key: key}) })
	}
	reads.Wait()
	r.setCut(1, false)
	if result, _ := r.finish(); result != porcupine.Illegal {
		t.Errorf("the result of the linearizability check is %s, want %s", result, porcupine.Illegal)
	}
}

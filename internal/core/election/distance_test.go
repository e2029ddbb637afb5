package election

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// A terrain gives each member a distance and a disk.
type terrain struct {
	delay time.Duration // the longest one-way delay
	sync  time.Duration // the longest disk write
}

// apply places each member at one of two sites or between them, and gives it a fast, slow or middling disk.
func (tr terrain) apply(run *electionRun) {
	run.calm = 2 * tr.sync // The leader must have stored what it commits.

	s := &run.setup
	s.cfg.ProbesDisk = true
	s.lossy = false
	s.distance = map[uint64]time.Duration{}
	s.slowDisk = map[uint64]time.Duration{}

	rng := rand.New(rand.NewPCG(s.seed, 7))
	for id := range uint64(s.voters) {
		s.distance[id+1] = (tr.delay - maxDelay) / 4 * time.Duration(rng.IntN(3))
		s.slowDisk[id+1] = (tr.sync - maxSync) / 2 * time.Duration(rng.IntN(3))
	}
}

// In each terrain, three delays and two syncs fit into half of the election timeout.
func TestElectionRoundsStayBoundedAtAnyDistance(t *testing.T) {
	for _, tr := range []terrain{
		{delay: ms, sync: 10 * ms},
		{delay: ms, sync: 240 * ms},
		{delay: 35 * ms, sync: 30 * ms},
		{delay: 100 * ms, sync: 100 * ms},
		{delay: 160 * ms, sync: 10 * ms},
	} {
		t.Run(fmt.Sprintf("delay=%v/sync=%v", tr.delay, tr.sync), func(t *testing.T) {
			for seed := range sweep.Size[uint64](60, 1500) {
				run := batchScenario(seed, []int{3, 5, 7}[seed%3], On)
				tr.apply(&run)

				result, err := run.run()
				if err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
				if result.failed == 0 && result.seen[EventGaveUp] > 0 {
					t.Errorf("seed %d: an arbiter gave up although no nominee failed", seed)
				}
			}
		})
	}
}

func TestNomineesWithStuckDisksCostHalfAnElectionTimeoutEach(t *testing.T) {
	for stuck := 1; stuck <= 2; stuck++ {
		w := newPausingWorld(t, setup{voters: 7, cfg: Config{ProbesDisk: true}})
		w.setup.slowDisk = map[uint64]time.Duration{}
		for _, n := range w.followers()[:stuck] {
			w.setup.slowDisk[n.id] = time.Hour
		}

		want := time.Duration(stuck) * 500 * ms
		if took := w.failover(w.followers()...); took < want || took > want+50*ms {
			t.Errorf("with %d stuck disks, the failover took %v, want about %v", stuck, took, want)
		}
	}
}

func TestNomineeThatNeverEndorsesItselfCostsHalfAnElectionTimeout(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 5})
	w.followers()[0].arb.Withhold(true)

	if took := w.failover(w.followers()...); took < 500*ms || took > 550*ms {
		t.Errorf("the failover took %v, want about 500ms", took)
	}
}

// A distant follower's responses arrive long after each heartbeat, but that does not make the leader deaf.
func TestLeaderIsDeafOnlyIfResponsesStop(t *testing.T) {
	for _, delay := range []time.Duration{0, 10 * ms, 35 * ms, 80 * ms, 150 * ms} {
		distance := map[uint64]time.Duration{1: delay / 2, 2: delay / 2, 3: delay / 2}
		w := newPausingWorld(t, setup{voters: 3, distance: distance})
		suspicions := w.seen[EventSuspected]
		for range 20 {
			w.write(w.leader())
			w.wait(w.between(0, time.Second))
		}
		if w.seen[EventSuspected] != suspicions {
			t.Errorf("delay %v: a healthy leader was suspected", delay)
		}

		leader := w.leader()
		for _, n := range w.followers() {
			w.severed[link{from: n.id, to: leader.id}] = true
		}
		w.wait(delay)
		w.write(leader)

		limit := 200*ms + 10*delay
		replaced := w.run(w.now+limit, func() bool { return w.leader() != nil && w.leader() != leader })
		if !replaced {
			t.Errorf("delay %v: the deaf leader was not replaced within %v", delay, limit)
		}
	}
}

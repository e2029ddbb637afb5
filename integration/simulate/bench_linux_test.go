package simulate

import (
	"fmt"
	"runtime/debug"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// BenchmarkRun measures complete runs with faults and checks. It reports network events and raft
// messages per CPU second, so that other load on the machine does not affect the result.
func BenchmarkRun(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(200)) // same setting as raftdv-lab sim
	for _, members := range testMembers {
		b.Run(fmt.Sprintf("members=%d", members), func(b *testing.B) { benchmarkRun(b, members) })
	}
}

func benchmarkRun(b *testing.B, members int) {
	var events, messages int
	seed := uint64(0)
	used := cpuTime()
	for b.Loop() {
		seed++
		r := run(b, Config{Seed: seed, Members: members, Options: engine.Defaults()})
		events += int(r.Events)
		messages += r.Messages
	}

	s := (cpuTime() - used).Seconds()
	b.ReportMetric(float64(events)/s/1e6, "Mevents/cpu-s")
	b.ReportMetric(float64(messages)/s/1e3, "kmessages/cpu-s")
	b.ReportMetric(s/float64(seed)*1e3, "cpu-ms/seed")
}

// BenchmarkElection measures an election that is triggered by a closed connection, from the crash
// of the leader until its replacement. The cost includes the arbiters, raft nodes
// and disks of all members, and the checks.
func BenchmarkElection(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(200))
	for _, members := range testMembers {
		b.Run(fmt.Sprintf("members=%d", members), func(b *testing.B) { benchmarkElection(b, members) })
	}
}

func benchmarkElection(b *testing.B, members int) {
	defer seedEntropy(stream(1, streamRaft))()
	c, err := newCluster(Config{Seed: 2, Members: members, Options: Options{Elections: election.On}, Only: []int{}})
	if err != nil {
		b.Fatal(err)
	}
	c.net.Advance(time.Second)

	var virtual, used time.Duration
	for b.Loop() {
		l := c.leader()
		term := c.checks.rounds.term
		from := c.net.Now()
		before := cpuTime()

		l.kill()
		l.notifyClosed()
		for c.checks.rounds.term == term {
			c.net.Step()
		}
		virtual += c.net.Now() - from
		used += cpuTime() - before

		b.StopTimer()
		l.start()
		c.net.Advance(500 * time.Millisecond)
		b.StartTimer()
	}

	if r := c.report; r.Failed() || r.DeliveredCampaigns != r.Elections {
		b.Errorf("%d campaigns for %d elections, %v", r.DeliveredCampaigns, r.Elections, r.Failures)
	}
	b.ReportMetric(virtual.Seconds()*1e3/float64(b.N), "virtual-ms/op")
	b.ReportMetric(used.Seconds()*1e3/float64(b.N), "cpu-ms/op")
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

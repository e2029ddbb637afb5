//go:build long

package clients

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestBackupsHaveAllEarlierWritesDespiteFaultyMembers(t *testing.T) {
	const voters, backups, ballastMiB = 5, 50, 16
	c := startEmulatedWith(t, 0, cluster.Config{Size: voters})
	scratch := start(t, cluster.Config{Size: 1})
	c.ctx, scratch.ctx = t.Context(), t.Context()

	leader, followers := c.roles()
	cutOff, damaged, sound := followers[0], followers[1], []*cluster.Member{followers[2], followers[3], leader}
	cli := c.client(sound...)
	for i := range ballastMiB {
		poll.NoError(t, "the database grows", func() error {
			return errorOf(cli.Put(c.ctx, fmt.Sprint("ballast/", i), strings.Repeat("x", 1<<20)))
		})
	}

	// Nobody reads the damaged record before the scrub.
	c.check(poll.Retry(c.ctx, func() error { return fault.DamageRecord(c.ctx, damaged, "damaged", "an intact value") }))
	c.await("the damage is found", func(ctx context.Context) bool {
		_, _ = c.client(damaged).Get(ctx, "damaged")
		return c.countInLog(damaged, "DAMAGED") > 0
	})
	c.net.Set(netns.Shape{Loss: 100}, netns.Around(slices.Index(c.Members(), cutOff), voters)...)

	acknowledged := c.writeSequence(cli)
	interrupted := 0
	for range backups {
		dir := t.TempDir()
		stop := c.killSender(dir, sound)
		want := acknowledged.Load()
		r, err := runBackup(c.backupCommand("--command-timeout=10s", dir))
		killed := stop()
		c.check(err)

		if got := scratch.sequenceIn(r.Path, want); got != want {
			t.Fatalf("the backup %+v has %d of the first %d writes", r, got, want)
		}
		if files, _ := os.ReadDir(dir); len(files) != 1 || r.Name == cutOff.Name || r.Name == damaged.Name {
			t.Fatalf("the backup %+v has left the files %v", r, files)
		}
		c.check(os.Remove(r.Path))

		if killed != nil {
			c.check(killed.Restart(c.ctx))
			if r.Name != killed.Name {
				interrupted++
			}
		}
	}

	t.Logf("%d backups, of which %d lost their first sender, during %d writes", backups, interrupted, acknowledged.Load())
	if interrupted == 0 {
		t.Error("no sender has died before the end of its snapshot")
	}
}

var otherTool = flag.String("other-raftdv", "", "the `path` of another raftdv, with which BenchmarkBackup compares this one")

// BenchmarkBackup saves a database of 1 GB with raftdv, etcdctl and any -other-raftdv, and reports the ratios of their
// times. The programs take turns at being the first.
func BenchmarkBackup(b *testing.B) {
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	build := func(p cluster.Program) string {
		path, err := cluster.Build(b.Context(), p)
		check(err)
		return path
	}

	c, err := cluster.New(b.Context(), cluster.Config{Binary: build(cluster.EtcdDV), Size: 1, TLS: true})
	check(err)
	defer c.Close()
	cli, err := c.Client()
	check(err)
	defer cli.Close()
	for i := range 1000 {
		check(errorOf(cli.Put(b.Context(), fmt.Sprint(i), strings.Repeat("x", 1e6))))
	}

	file := filepath.Join(b.TempDir(), "backup.db")
	save := func(program string, args ...string) (seconds float64) {
		cmd := exec.CommandContext(b.Context(), program, append(args, file)...)
		cmd.Env = environmentOf(c)
		began := time.Now()
		check(cmd.Run())
		seconds = time.Since(began).Seconds()

		b.Logf("%s: %.2f s, at most %d KiB", program, seconds, cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
		check(os.Remove(file))
		return seconds
	}

	commands := [][]string{{build(cluster.Tool), "backup"}, {build(cluster.Etcdctl), "snapshot", "save"}}
	if *otherTool != "" {
		commands = append(commands, []string{*otherTool, "backup"})
	}

	seconds := make([]float64, len(commands))
	for round := 0; b.Loop(); round++ {
		for turn := range commands {
			i := (round + turn) % len(commands)
			seconds[i] += save(commands[i][0], commands[i][1:]...)
		}
	}

	b.ReportMetric(seconds[0]/seconds[1], "time/etcdctl")
	if *otherTool != "" {
		b.ReportMetric(seconds[0]/seconds[2], "time/other")
	}
}

func sequenceKey(n int64) string { return fmt.Sprintf("sequence/%09d", n) }

// writeSequence writes one sequenceKey after another until the test ends, and counts the acknowledged ones.
func (c *testCluster) writeSequence(cli *clientv3.Client) *atomic.Int64 {
	var acknowledged atomic.Int64
	var writer sync.WaitGroup
	writer.Go(func() {
		for ; c.ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(c.ctx, time.Second)
			if _, err := cli.Put(ctx, sequenceKey(acknowledged.Load()), ""); err == nil {
				acknowledged.Add(1)
			}
			cancel()
		}
	})
	c.t.Cleanup(writer.Wait)
	return &acknowledged
}

// sequenceIn restores a backup at the only member, and counts its sequenceKeys below n.
func (c *testCluster) sequenceIn(backup string, n int64) int64 {
	c.t.Helper()
	m := c.Members()[0]
	c.check(fault.OpenSnapshot(c.Cluster, backup).Restore(m))
	c.check(m.Restart(c.ctx))

	cli := c.client(m)
	defer cli.Close()
	response, err := cli.Get(c.ctx, sequenceKey(0), clientv3.WithRange(sequenceKey(n)), clientv3.WithCountOnly())
	c.check(err)
	return response.Count
}

// killSender kills the member that begins to send a backup to dir. stop returns that member, if there was one.
func (c *testCluster) killSender(dir string, members []*cluster.Member) (stop func() *cluster.Member) {
	const message = "sending database snapshot to client"
	before := map[*cluster.Member]int{}
	for _, m := range members {
		before[m] = c.countInLog(m, message)
	}
	hasBegun := func(file string) bool {
		info, err := os.Stat(file)
		return err == nil && info.Size() > 0
	}

	ctx, cancel := context.WithCancel(c.ctx)
	killed := make(chan *cluster.Member, 1)
	go func() {
		defer close(killed)
		for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			if files, _ := filepath.Glob(dir + "/*"); !slices.ContainsFunc(files, hasBegun) {
				continue
			}
			for _, m := range members {
				if c.countInLog(m, message) > before[m] {
					m.Kill()
					killed <- m
					return
				}
			}
		}
	}()
	return func() *cluster.Member { cancel(); return <-killed }
}

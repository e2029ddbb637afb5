//go:build long

package dashboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/browser"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	voters = 3
	// exitDegraded is the exit status of "raftdv status" for a degraded cluster.
	exitDegraded = 3
	// lookInterval is the least time between two looks at the cluster, which must not starve it of CPU.
	lookInterval = 200 * time.Millisecond
)

// A victim is the member that an incident affects, with the means to impair it.
type victim struct {
	*cluster.Member
	index   int
	disk    *fault.SyncGate
	network *netns.Emulated
	cpu     *fault.CPUGroup // nil unless the incident needs it
	urls    []string        // the client URL that each member of the cluster advertises
}

// An incident impairs one member until heal is called.
type incident struct {
	name     string
	atLeader bool
	cause    status.Cause
	begin    func(*testing.T, *victim) (heal func())
}

var incidents = []incident{
	{name: "hung-leader", atLeader: true, cause: status.DiskHung, begin: hangDisk},
	{name: "hung-follower", cause: status.DiskHung, begin: hangDisk},
	{name: "slow-leader", atLeader: true, cause: status.DiskSlow, begin: slowDisk},
	{name: "slow-follower", cause: status.DiskSlow, begin: slowDisk},
	{name: "defragmentation", atLeader: true, cause: status.Defragmenting, begin: defragment},
	{name: "cpu-limit", cause: status.StarvedOfCPU, begin: limitCPU},
	{name: "loss", cause: status.LossyLink, begin: losePackets(15)},
	{name: "cut-off", cause: status.CutOff, begin: losePackets(100)},
}

func hangDisk(_ *testing.T, v *victim) (heal func()) {
	v.disk.Stall()
	return v.disk.Resume
}

func slowDisk(_ *testing.T, v *victim) (heal func()) {
	v.disk.SlowDown(300 * time.Millisecond)
	return v.disk.Resume
}

func defragment(t *testing.T, v *victim) (heal func()) {
	cli := must(v.Client())(t)
	t.Cleanup(func() { cli.Close() })

	v.disk.StallDefragmentation()
	done := make(chan error, 1)
	go func() {
		_, err := cli.Defragment(t.Context(), v.ClientURL)
		done <- err
	}()

	return func() {
		v.disk.Resume()
		check(t, <-done)
	}
}

// limitCPU makes the member share a fifth of a CPU with a busy process. The quota is thus used up however
// fast the machine is.
func limitCPU(t *testing.T, v *victim) (heal func()) {
	check(t, v.cpu.Limit(20, 100*time.Millisecond))
	check(t, v.cpu.Add(v.Pid()))

	busy := must(cluster.StartProcess("sh", []string{"-c", "while :; do :; done"}, nil, t.TempDir()+"/log", nil))(t)
	t.Cleanup(func() { busy.End(syscall.SIGKILL, 0) })
	check(t, v.cpu.Add(busy.Pid()))

	return func() {
		busy.End(syscall.SIGKILL, 0)
		check(t, v.cpu.Lift())
	}
}

func losePackets(percent float64) func(*testing.T, *victim) (heal func()) {
	return func(_ *testing.T, v *victim) func() {
		v.network.Set(netns.Shape{Loss: percent}, netns.Around(v.index, voters)...)
		return func() { v.network.Set(netns.Shape{}) }
	}
}

// prepare starts a cluster under light load, and chooses the member that the incident affects.
func (in incident) prepare(t *testing.T) *victim {
	testenv.Require(t, append(testenv.TUN(), testenv.Kernel(5, 8))...)
	v := &victim{network: must(netns.NewEmulated(t.Context(), voters))(t)}
	t.Cleanup(func() { check(t, v.network.Close()) })

	// The group can be removed only after the member has exited.
	if in.cause == status.StarvedOfCPU {
		testenv.Require(t, testenv.CPULimits()...)
		v.cpu = must(fault.NewCPUGroup())(t)
		t.Cleanup(func() { check(t, v.cpu.Close()) })
	}

	disks := make([]fault.SyncGate, voters)
	c := newCluster(t, cluster.Config{Placement: func(i int, dir string) (cluster.Placement, error) {
		p, err := v.network.Placement(i, dir)
		url := forward(t, p.Socket)
		v.urls = append(v.urls, url)
		p.Args = append(p.Args, "--advertise-client-urls="+url)
		p.Prepare = disks[i].Intercept
		return p, err
	}})
	startWriter(t, c)
	awaitWarmUp(t, c)

	v.index = slices.Index(c.Members(), must(c.Leader(t.Context()))(t))
	if !in.atLeader {
		v.index = (v.index + 1) % voters
	}
	v.Member = c.Members()[v.index]
	v.disk = &disks[v.index]
	t.Cleanup(v.disk.Resume)
	return v
}

// forward returns a URL on loopback that leads to a member's socket. The member must advertise that URL,
// because "raftdv status" does not follow one that names a socket.
func forward(t *testing.T, socket string) (url string) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	var running sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})

	relay := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			member, err := net.Dial("unix", socket)
			if err != nil {
				client.Close()
				continue
			}
			running.Go(func() { relay(member, client) })
			running.Go(func() { relay(client, member) })
		}
	})
	return "http://" + l.Addr().String()
}

// awaitWarmUp waits until the members have run long enough for their failure detectors to be active, and
// all find the cluster healthy.
func awaitWarmUp(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	const warmUp = 3500 * time.Millisecond

	for _, m := range c.Members() {
		poll.Until(t, m.Name+" has warmed up and finds the cluster healthy", func() bool {
			a, err := m.Assess(t.Context())
			return err == nil && a.Verdict == survey.Healthy && time.Since(a.Answers()[0].States[0].Started) > warmUp
		})
	}
}

// A diagnosis is what a tool must show. The zero value stands for a healthy cluster.
type diagnosis struct {
	member string
	cause  status.Cause
}

func (d diagnosis) verdict() survey.Verdict {
	if d.cause == "" {
		return survey.Healthy
	}
	return survey.Degraded
}

func (d diagnosis) causeOf(member string) status.Cause {
	if member == d.member {
		return d.cause
	}
	return ""
}

// An observer is a tool that reports on the cluster. shows returns an error unless it gives a diagnosis.
type observer struct {
	name  string
	shows func(context.Context, diagnosis) error
}

// statusCommand runs "raftdv status" with only one endpoint.
func statusCommand(name, tool, endpoint string) observer {
	return observer{name: name, shows: func(ctx context.Context, want diagnosis) error {
		cmd := exec.CommandContext(ctx, tool, "status", "--endpoints="+endpoint)
		cmd.Env = []string{}
		out, err := cmd.Output()

		wantExit := 0
		if want.verdict() == survey.Degraded {
			wantExit = exitDegraded
		}
		if cmd.ProcessState.ExitCode() != wantExit || !summaryShows(string(out), want) {
			return fmt.Errorf("it ended with the error %v, and printed:\n%s", err, out)
		}
		return nil
	}}
}

// summaryShows reports whether the output of "raftdv status" has the verdict, and the right health in the
// line of each member.
func summaryShows(out string, want diagnosis) bool {
	paragraphs := strings.Split(strings.TrimSpace(out), "\n\n")
	if len(paragraphs) < 2 || !strings.HasPrefix(out, string(want.verdict())+": ") {
		return false
	}

	header, table, _ := strings.Cut(paragraphs[1], "\n")
	column := strings.Index(header, "HEALTH")
	lines := strings.Split(table, "\n")
	if column < 0 || len(lines) != voters {
		return false
	}

	for _, line := range lines {
		name, _, _ := strings.Cut(line, " ")
		health := string(want.causeOf(name))
		if health == "" {
			health = "ok"
		}
		if !strings.HasPrefix(line[column:], health) {
			return false
		}
	}
	return true
}

// dashboardView fetches the data that the dashboard's page renders.
func dashboardView(d *dashboard.Dashboard) observer {
	return observer{name: "the dashboard", shows: func(ctx context.Context, want diagnosis) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.URL()+"view?window=1m", nil)
		if err != nil {
			return err
		}
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		var v dashboard.View
		if err := json.NewDecoder(resp.Body).Decode(&v); err != nil {
			return err
		}

		var errs []error
		if v.Verdict != want.verdict() || len(v.Members) != voters {
			errs = append(errs, fmt.Errorf("it shows %d members and the verdict %q", len(v.Members), v.Verdict))
		}
		for _, m := range v.Members {
			if m.Health.Cause != want.causeOf(m.Name) {
				errs = append(errs, fmt.Errorf("it shows %s as %+v", m.Name, m.Health))
			}
		}
		return errors.Join(errs...)
	}}
}

// awaitDiagnosis waits until each observer has given the diagnosis, and returns how long that took.
func awaitDiagnosis(t *testing.T, observers []observer, want diagnosis) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()

	begin := time.Now()
	times := make([]string, len(observers))
	var looking sync.WaitGroup
	for i, o := range observers {
		looking.Go(func() {
			tick := time.Tick(lookInterval)
			err := poll.Retry(ctx, func() error {
				<-tick
				return o.shows(t.Context(), want)
			})
			if err != nil {
				t.Errorf("%s does not show %+v: %v", o.name, want, err)
			}
			times[i] = fmt.Sprintf("%s after %.1f s", o.name, time.Since(begin).Seconds())
		})
	}
	looking.Wait()

	if t.Failed() {
		t.FailNow()
	}
	return strings.Join(times, ", ")
}

// The test logs how long each tool takes, which should be at most five seconds on an idle machine.
func TestStatusAndDashboardNameEachIncident(t *testing.T) {
	tool := must(cluster.Build(t.Context(), cluster.Tool))(t)
	for _, in := range incidents {
		t.Run(in.name, func(t *testing.T) {
			v := in.prepare(t)
			d := start(t, dashboard.Config{Client: adminclient.Config{Endpoints: v.urls[:1]}})
			observers := []observer{
				statusCommand("status at the member", tool, v.urls[v.index]),
				statusCommand("status at a peer", tool, v.urls[(v.index+1)%voters]),
				dashboardView(d),
			}
			awaitDiagnosis(t, observers, diagnosis{})

			heal := in.begin(t, v)
			t.Log("named by", awaitDiagnosis(t, observers, diagnosis{member: v.Name, cause: in.cause}))

			// The browser starts only now, because it would compete with the members for the CPUs.
			t.Run("screenshot", func(t *testing.T) {
				p := tab{browser.Start(t)}
				p.Navigate(d.URL())
				p.waitForText("h1", fmt.Sprintf("%s: %s", v.Name, in.cause))
				p.CheckLayout("incident-" + in.name)
			})

			heal()
			t.Log("cleared by", awaitDiagnosis(t, observers, diagnosis{}))
		})
	}
}

// The test logs the throughput, which should be back at 0.8 of its healthy value on an idle machine.
func TestThroughputRecoversFromSlowDiskAtLeader(t *testing.T) {
	const (
		writersPerMember = 4
		recovery         = 10 * time.Second
		window           = 3 * time.Second
	)
	c, disks := newClusterWithGates(t)
	awaitWarmUp(t, c)
	old := must(c.Leader(t.Context()))(t)

	var writes atomic.Int64
	for _, m := range c.Members() {
		if m != old {
			startBusyWriters(t, m, writersPerMember, &writes)
		}
	}
	measure := func(d time.Duration) (perSecond float64) {
		before := writes.Load()
		begin := time.Now()
		time.Sleep(d)
		return float64(writes.Load()-before) / time.Since(begin).Seconds()
	}

	measure(time.Second)
	healthy := measure(window)
	disks[slices.Index(c.Members(), old)].SlowDown(100 * time.Millisecond)
	impaired := measure(time.Second)
	measure(recovery - window - time.Second)
	recovered := measure(window)
	t.Logf("writes per second: %.0f before, %.0f in the first second, %.0f from %v to %v, which is %.2f of before",
		healthy, impaired, recovered, recovery-window, recovery, recovered/healthy)

	poll.Until(t, "another member leads", func() bool { return must(c.Leader(t.Context()))(t) != old })
	if must(old.Transfers(t.Context()))(t) == 0 {
		t.Errorf("%s has lost leadership, but not by a transfer", old.Name)
	}
}

// startBusyWriters runs n writers at m until the test finishes, and counts their successful writes.
func startBusyWriters(t *testing.T, m *cluster.Member, n int, writes *atomic.Int64) {
	cli := must(m.Client())(t)
	var writers sync.WaitGroup
	t.Cleanup(func() {
		writers.Wait()
		cli.Close()
	})

	for range n {
		writers.Go(func() {
			for t.Context().Err() == nil {
				if _, err := cli.Put(t.Context(), "key", "value"); err == nil {
					writes.Add(1)
				}
			}
		})
	}
}

func TestNothingMovesWhenAllDisksFreeze(t *testing.T) {
	// The freeze outlasts every delay after which a member drains or transfers leadership.
	const freeze = 8 * time.Second

	c, disks := newClusterWithGates(t, "--dv-drain=on")
	startWriter(t, c)
	awaitWarmUp(t, c)
	drains := must(c.WatchDrains(t.Context()))(t)

	for i := range disks {
		disks[i].Stall()
	}
	poll.NoError(t, "all disks are reported as hung", func() error {
		a, err := c.Members()[0].Assess(t.Context())
		if err != nil {
			return err
		}
		if slices.ContainsFunc(a.Members, func(m *survey.Member) bool { return m.Cause != status.DiskHung }) {
			return fmt.Errorf("the members are %+v", a.Members)
		}
		return nil
	})
	time.Sleep(freeze)

	for i := range disks {
		disks[i].Resume()
	}
	awaitWarmUp(t, c)

	if drained := must(drains.Stop())(t); len(drained) > 0 {
		t.Errorf("the members %v have drained", drained)
	}
	for _, m := range c.Members() {
		if n := must(m.Transfers(t.Context()))(t); n > 0 {
			t.Errorf("%s has begun %d transfers of leadership", m.Name, n)
		}
		if t.Failed() {
			t.Logf("log of %s:\n%s", m.Name, m.LogTail())
		}
	}
}

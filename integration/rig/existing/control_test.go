package existing

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// recordingCommands appends a line to the file "calls" for each script. A script fails while a file has its name.
const recordingCommands = `
shell: sh
prelude: |
  call() { echo "$NAME $*" >>calls; [ ! -e "$1" ]; }
check: test ! -e unfit
pid: cat $NAME.pid
faults:
  kill: {inject: call kill $EXPIRY, repair: call start}
  cut: {inject: call drop $SOURCE_HOSTS $PEER_PORTS, repair: call accept}
`

// A fixedKV answers every read with the same error.
type fixedKV struct {
	clientv3.KV
	err error
}

func (kv fixedKV) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return nil, kv.err
}

// unreachableCluster returns three members that serve no reads. It writes the IDs of their processes to files in
// the current directory.
func unreachableCluster(t *testing.T) *Cluster {
	c := &Cluster{Voters: 3}
	for i := 1; i <= c.Voters; i++ {
		segment := newSegment(t, uint64(i))
		must(t, os.WriteFile(fmt.Sprintf("m%d.pid", i), []byte(startShell(t, holdItself, segment)), 0o644))

		c.Members = append(c.Members, &Member{
			Server:   Server{Name: fmt.Sprintf("m%d", i), Endpoint: fmt.Sprintf("http://host%d:2379", i), Kind: Stock},
			Client:   &clientv3.Client{KV: fixedKV{err: io.EOF}},
			id:       uint64(i),
			allKeys:  &loggingKV{segment: segment},
			peerURLs: []string{fmt.Sprintf("http://peer%d:2380", i)},
		})
	}
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func parseCommands(t *testing.T, text string) (*Commands, error) {
	path := filepath.Join(t.TempDir(), "faults.yaml")
	must(t, os.WriteFile(path, []byte(text), 0o644))
	return ReadCommands(path)
}

// recordingPlan also changes to a new directory.
func recordingPlan(t *testing.T) FaultPlan {
	t.Chdir(t.TempDir())
	commands, err := parseCommands(t, recordingCommands)
	must(t, err)
	return FaultPlan{Commands: commands, Longest: 5 * time.Second, Log: io.Discard}
}

func recordingControl(t *testing.T) *Control {
	plan := recordingPlan(t)
	c, err := unreachableCluster(t).Control(t.Context(), plan)
	must(t, err)
	t.Cleanup(func() { must(t, c.close()) })
	return c
}

// wantCalls checks the scripts that have run since its last call, in alphabetical order.
func wantCalls(t *testing.T, want ...string) {
	t.Helper()
	text, _ := os.ReadFile("calls")
	os.Remove("calls")

	got := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("got the calls %q, want %q", got, want)
	}
}

func TestCutRunsAtReceiversAndReplacesThePreviousCut(t *testing.T) {
	c := recordingControl(t)

	must(t, c.Cut(t.Context(), netns.Around(0, 3)))
	wantCalls(t, "m1 drop peer2 peer3 2380", "m2 drop peer1 2380", "m3 drop peer1 2380")

	must(t, c.Cut(t.Context(), []netns.Link{{From: 0, To: 1}}))
	wantCalls(t, "m1 accept", "m2 drop peer1 2380", "m3 accept")

	// A restart may have removed the rules.
	must(t, c.Inject(t.Context(), 1, timeline.Kill))
	must(t, c.Repair(1))
	wantCalls(t, "m2 drop peer1 2380", "m2 kill 25", "m2 start")

	must(t, c.close())
	wantCalls(t, "m2 accept")
}

func TestCloseRepairsFaultsWhoseScriptsHaveFailed(t *testing.T) {
	c := recordingControl(t)
	for _, script := range []string{"kill", "start", "drop"} {
		must(t, os.WriteFile(script, nil, 0o644))
	}

	wantError(t, c.Inject(t.Context(), 0, timeline.Kill), "inject kill on m1")
	wantError(t, c.Repair(0), "repair kill on m1")
	wantError(t, c.Cut(t.Context(), []netns.Link{{From: 0, To: 1}}), "inject cut on m2")
	wantCalls(t, "m1 kill 25", "m1 start", "m2 drop peer1 2380")

	wantError(t, c.close(), "may still be in force")
	wantCalls(t, "m1 start", "m1 start", "m1 start", "m2 accept")
	must(t, os.Remove("start"))
}

func TestInterruptedRunOnlyRepairs(t *testing.T) {
	c := recordingControl(t)
	ctx, interrupt := context.WithCancel(t.Context())
	must(t, c.Cut(ctx, []netns.Link{{From: 0, To: 1}}))
	interrupt()

	wantError(t, c.Inject(ctx, 0, timeline.Kill), "canceled")
	wantError(t, c.Cut(ctx, netns.Around(0, 3)), "canceled")
	must(t, c.Cut(ctx, nil))
	wantCalls(t, "m2 accept", "m2 drop peer1 2380")
}

func TestCutThatNothingConfirmsIsRefusedWithRDMA(t *testing.T) {
	c := recordingControl(t)
	c.bypassesKernel = true
	wantError(t, c.Cut(t.Context(), netns.Both(0, 1)), "bypass firewalls")
	must(t, c.Cut(t.Context(), netns.Around(0, 3)))
}

func TestUnsuitableClusterGetsNoFaults(t *testing.T) {
	for want, spoil := range map[string]func(*Cluster){
		"cover 3 of 5 voters": func(c *Cluster) { c.Voters = 5 },
		`NAME "';reboot;'"`:   func(c *Cluster) { c.Members[1].Name = "';reboot;'" },
		`PEER_HOST "-oProxy"`: func(c *Cluster) { c.Members[1].peerURLs[0] = "http://-oProxy:2380" },
		"faults act on m2":    func(c *Cluster) { c.Members[1].id = 7 },
		"check on m3":         func(*Cluster) { must(t, os.WriteFile("unfit", nil, 0o644)) },
	} {
		plan := recordingPlan(t)
		c := unreachableCluster(t)
		spoil(c)

		_, err := c.Control(t.Context(), plan)
		wantError(t, err, want)
	}
}

func TestInvalidCommandsAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"":                            "shell is missing",
		"shell: sh":                   "faults is missing",
		"check: true":                 "pid is missing",
		"pid: a\n\tshell: sh":         "faults.yaml:2:1: invalid YAML: found a tab",
		strings.Repeat("#", 2<<20):    "exceeds the limit",
		"shel: sh":                    "field shel not found",
		"faults: {kill: {inject: a}}": "kill lacks a script",
		"faults: {full-disk: {inject: a, repair: b}}": "full-disk cannot have commands",
	} {
		_, err := parseCommands(t, text)
		wantError(t, err, want)
	}
}

func TestWitnessReportsOnlyMemberThatServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for answer, want := range map[error]error{nil: ErrNoEffect, io.EOF: nil} {
			w := newWitness(&Member{Client: &clientv3.Client{KV: fixedKV{err: answer}}}, timeline.Kill)
			if got := w.finish(); !errors.Is(got, want) {
				t.Errorf("reads return %v: got %v, want %v", answer, got, want)
			}
		}
	})
}

// A leaderlessKV serves only serializable reads.
type leaderlessKV struct{ clientv3.KV }

func (leaderlessKV) Get(_ context.Context, key string, options ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if clientv3.OpGet(key, options...).IsSerializable() {
		return nil, nil
	}
	return nil, io.EOF
}

func TestWitnessReportsSurvivorWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for fault, want := range map[timeline.Fault]error{timeline.Kill: ErrNoEffect, timeline.Cut: nil} {
			w := newWitness(&Member{Client: &clientv3.Client{KV: leaderlessKV{}}}, fault)
			if got := w.finish(); !errors.Is(got, want) {
				t.Errorf("%s: got %v, want %v", fault, got, want)
			}
		}
	})
}

func TestHostIsIsolatedOnlyWithoutRelays(t *testing.T) {
	for name, c := range map[string]struct {
		hosts int
		cut   []netns.Link
		want  bool
	}{
		"partitioned":    {hosts: 3, cut: netns.Around(0, 3), want: true},
		"deaf":           {hosts: 3, cut: netns.OneWay([]int{1, 2}, []int{0}), want: true},
		"mute":           {hosts: 3, cut: netns.OneWay([]int{0}, []int{1, 2}), want: true},
		"in one half":    {hosts: 4, cut: netns.Between([]int{0, 1}, []int{2, 3}), want: true},
		"in a majority":  {hosts: 3, cut: netns.Around(1, 3)},
		"behind a relay": {hosts: 5, cut: netns.Between([]int{0}, []int{2, 3, 4})},
	} {
		if got := isIsolated(0, c.hosts, c.cut); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

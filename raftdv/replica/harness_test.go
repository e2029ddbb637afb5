package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/memdisk"
	"github.com/raftdv/dv/internal/dev/testlog"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// wantError fails the test unless err wraps want, and wraps ErrUnknownOutcome exactly if unknown is set.
func wantError(t *testing.T, err, want error, unknown bool) {
	t.Helper()
	if !errors.Is(err, want) || errors.Is(err, ErrUnknownOutcome) != unknown {
		t.Fatalf("got the error %v, want %v with an outcome that is unknown: %t", err, want, unknown)
	}
}

// wantRefusal fails the test unless err contains text, and the outcome is known.
func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || errors.Is(err, ErrUnknownOutcome) {
		t.Fatalf("got the error %v, want a refusal that says %q", err, text)
	}
}

// A list is a state machine that keeps its commands. The result of each is its position, from 1.
type list struct {
	commands []string
	indexes  []uint64 // of the commands that this value has applied
	restores int
	saves    atomic.Int64

	// before, if not nil, is called first in each method and in the function of Save, whose name is "write". The
	// method fails with its error.
	before func(method string) error
	// disk, if not nil, makes the list a DurableMachine.
	disk *listDisk
}

// A listDisk holds what a durable list has committed.
type listDisk struct {
	commands []string
	position []byte
}

func (l *list) enter(method string) error {
	if l.before == nil {
		return nil
	}
	return l.before(method)
}

func (l *list) Apply(index uint64, command []byte) (int, error) {
	if err := l.enter("Apply"); err != nil {
		return 0, err
	}
	l.commands = append(l.commands, string(command))
	l.indexes = append(l.indexes, index)
	return len(l.commands), nil
}

func (l *list) Save() func(io.Writer) error {
	l.enter("Save")
	l.saves.Add(1)
	commands := l.commands
	return func(w io.Writer) error {
		if err := l.enter("write"); err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(commands)
	}
}

// Restore is not atomic: it leaves the disk with a wrong state at the old position until the next Commit.
func (l *list) Restore(r io.Reader) error {
	if l.disk != nil {
		l.disk.commands = []string{"half restored"}
	}
	if err := l.enter("Restore"); err != nil {
		return err
	}
	l.restores++
	l.commands = nil
	return json.NewDecoder(r).Decode(&l.commands)
}

type durableList struct{ *list }

func (l durableList) Position() ([]byte, error) { return l.disk.position, l.enter("Position") }

func (l durableList) Commit(position []byte) error {
	if err := l.enter("Commit"); err != nil {
		return err
	}
	*l.disk = listDisk{commands: slices.Clip(l.commands), position: position}
	return nil
}

// machine returns l with the methods that its disk calls for.
func (l *list) machine() StateMachine[int] {
	if l.disk == nil {
		return l
	}
	l.commands = l.disk.commands
	return durableList{l}
}

// A cluster runs replicas of lists in virtual time.
type cluster struct {
	*testing.T
	network  memnet.Network
	root     string
	founders int
	template Config
	members  map[fabric.MemberID]*member
	disks    map[fabric.MemberID]*memdisk.Disk
	want     []string // the commands that put has committed

	// states is nil unless the members' lists are durable. before becomes part of each.
	states map[fabric.MemberID]*listDisk
	before func(id fabric.MemberID, method string) error

	releases []func()
}

type member struct {
	*Replica[int]
	list *list
}

// testSnapshotAfter is the size of about eight short commands.
const testSnapshotAfter = 8 * (entryOverhead + 12)

// inCluster calls test with a cluster whose founders have the IDs from 1, and have not been started.
func inCluster(t *testing.T, founders int, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{
			T:        t,
			root:     t.TempDir(),
			founders: founders,
			members:  map[fabric.MemberID]*member{},
			disks:    map[fabric.MemberID]*memdisk.Disk{},
		}
		c.template.SnapshotAfter = testSnapshotAfter
		c.template.Network.Logger = testlog.Slog(t, slog.LevelError)
		defer c.network.Close()
		defer func() {
			for _, release := range c.releases {
				release()
			}
			for _, m := range c.members {
				m.Close()
			}
		}()
		test(c)
	})
}

// withBothMachines calls inCluster with lists in memory, and with durable ones.
func withBothMachines(t *testing.T, founders int, test func(c *cluster)) {
	t.Run("memory", func(t *testing.T) { inCluster(t, founders, test) })
	t.Run("durable", func(t *testing.T) { inDurableCluster(t, founders, test) })
}

func inDurableCluster(t *testing.T, founders int, test func(c *cluster)) {
	inCluster(t, founders, func(c *cluster) {
		c.states = map[fabric.MemberID]*listDisk{}
		test(c)
	})
}

func urlOf(id fabric.MemberID) string { return fmt.Sprintf("http://10.0.0.%d:2380", id) }

// config returns the settings of a member, without a listener. The first call for a founder creates its directory.
func (c *cluster) config(id fabric.MemberID) Config {
	isNew := c.disks[id] == nil
	if isNew {
		c.disks[id] = memdisk.New(uint64(id))
	}
	cfg := c.template
	cfg.ID = id
	cfg.Dir = filepath.Join(c.root, id.String())
	cfg.Disk = c.disks[id]
	cfg.Network.Peers = map[fabric.MemberID]string{id: urlOf(id)}
	for founder := range fabric.MemberID(c.founders) {
		cfg.Network.Peers[founder+1] = urlOf(founder + 1)
	}

	if isNew && int(id) <= c.founders {
		must(c, Create(cfg))
	}
	return cfg
}

func (c *cluster) attach(network *mesh.Config, id fabric.MemberID) {
	var err error
	network.Listener, network.Dial, err = c.network.Attach(urlOf(id))
	must(c, err)
}

func (c *cluster) open(cfg Config, l *list) error {
	c.attach(&cfg.Network, cfg.ID)
	r, err := Open(cfg, l.machine())
	if err == nil {
		c.members[cfg.ID] = &member{Replica: r, list: l}
	}
	return err
}

func (c *cluster) start(ids ...fabric.MemberID) {
	c.Helper()
	for _, id := range ids {
		must(c, c.open(c.config(id), c.newList(id)))
	}
}

// newList returns the state machine with which a member starts.
func (c *cluster) newList(id fabric.MemberID) *list {
	l := new(list)
	if before := c.before; before != nil {
		l.before = func(method string) error { return before(id, method) }
	}
	if c.states != nil {
		c.states[id] = cmp.Or(c.states[id], new(listDisk))
		l.disk = c.states[id]
	}
	return l
}

// cutPower stops members at the same instant, and loses what they have not synced.
func (c *cluster) cutPower(ids ...fabric.MemberID) {
	for _, id := range ids {
		c.disks[id].FailAfter(0, errCrash)
	}
	for _, id := range ids {
		c.members[id].Close()
		c.disks[id].CutPower(0)
	}
}

// loseDirectory empties the directory of a member that is not running.
func (c *cluster) loseDirectory(id fabric.MemberID) {
	c.disks[id] = memdisk.New(uint64(id))
	delete(c.states, id)
	must(c, os.RemoveAll(c.config(id).Dir))
}

func (c *cluster) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(c.Context(), d)
	c.Cleanup(cancel)
	return ctx
}

// put commits n commands through a member, and checks their results.
func (c *cluster) put(id fabric.MemberID, n int) {
	c.Helper()
	for range n {
		command := fmt.Sprintf("%03d", len(c.want))
		got, err := c.members[id].Propose(c.Context(), []byte(command))
		must(c, err)
		c.want = append(c.want, command)
		if got != len(c.want) {
			c.Fatalf("command %d has the result %d at member %v", len(c.want), got, id)
		}
	}
}

// check checks that members have applied exactly the commands in c.want.
func (c *cluster) check(ids ...fabric.MemberID) {
	c.Helper()
	for _, id := range ids {
		var got []string
		m := c.members[id]
		must(c, m.Read(c.Context(), func() { got = m.list.commands }))
		if !slices.Equal(got, c.want) {
			c.Fatalf("member %v has applied %q, want %q", id, got, c.want)
		}
	}
}

// checkMembers checks the voters and the learners, which want has in the form "[1 2] [3]".
func (c *cluster) checkMembers(at fabric.MemberID, want string) {
	c.Helper()
	members, err := c.members[at].Members(c.Context())
	must(c, err)

	var voters, learners []fabric.MemberID
	for _, m := range members {
		if m.Voter {
			voters = append(voters, m.ID)
		} else {
			learners = append(learners, m.ID)
		}
	}
	if got := fmt.Sprint(voters, learners); got != want {
		c.Fatalf("member %v has the voters and learners %s, want %s", at, got, want)
	}
}

// roles returns the leader and a follower among the founders.
func (c *cluster) roles() (leader, follower fabric.MemberID) {
	c.Helper()
	c.check(1)
	leader = c.members[1].Leader()
	return leader, leader%fabric.MemberID(c.founders) + 1
}

// files returns the names on a member's disk that begin with prefix.
func (c *cluster) files(id fabric.MemberID, prefix string) []string {
	synctest.Wait()
	names, _ := c.disks[id].List()
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// awaitFailure waits until a member has stopped, and checks the reason.
func (c *cluster) awaitFailure(id fabric.MemberID, want error) {
	c.Helper()
	select {
	case <-c.members[id].Done():
	case <-time.After(time.Minute):
	}
	wantError(c.T, c.members[id].Err(), want, false)
}

// term returns a member's term.
func (c *cluster) term(id fabric.MemberID) uint64 { return c.members[id].leaders.current.Load().term }

// block returns a function that blocks until release is called or the test ends.
func (c *cluster) block() (wait, release func()) {
	released := make(chan struct{})
	release = sync.OnceFunc(func() { close(released) })
	c.releases = append(c.releases, release)
	return func() { <-released }, release
}

// A transcript collects what members log.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

// record makes the members that start from now on log to the result.
func (c *cluster) record() *transcript {
	t := new(transcript)
	c.template.Network.Logger = slog.New(slog.NewTextHandler(t, &slog.HandlerOptions{Level: slog.LevelWarn}))
	return t
}

func (t *transcript) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(p)
}

func (t *transcript) count(text string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Count(t.text.String(), text)
}

// in returns a value for cluster.before that calls f in the given method at every member.
func in(method string, f func()) func(fabric.MemberID, string) error {
	return func(_ fabric.MemberID, called string) error {
		if called == method {
			f()
		}
		return nil
	}
}

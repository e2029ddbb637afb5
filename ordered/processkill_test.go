//go:build e2e && linux

package ordered_test

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/rpc"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/ordered"
)

var rounds = flag.Int("rounds", 1, "rounds of TestGroupLosesNothingWhileItChangesUnderKills")

const (
	writeInterval = 10 * time.Millisecond
	// A kill follows the start of a change within minKillWindow, doubled up to killWindows-1 times. That reaches
	// each step of the change on both fast and slow machines.
	minKillWindow = 4 * time.Millisecond
	killWindows   = 7
)

var (
	errLost     = errors.New("an acknowledged message is lost")
	errRepeated = errors.New("a message is repeated")
	errForked   = errors.New("a member had other messages")
)

// checkLedger compares the final messages with the acknowledged ones, and with the lists that members had earlier.
func checkLedger(final, acknowledged []string, earlier [][]string) error {
	found := map[string]bool{}
	for _, message := range final {
		if found[message] {
			return fmt.Errorf("%w: %s", errRepeated, message)
		}
		found[message] = true
	}

	for _, message := range acknowledged {
		if !found[message] {
			return fmt.Errorf("%w: %s", errLost, message)
		}
	}
	for _, list := range earlier {
		if len(list) > len(final) || !slices.Equal(list, final[:len(list)]) {
			return fmt.Errorf("%w among its first %d", errForked, len(list))
		}
	}
	return nil
}

// A fleet is a durable group of processes, each of which is written to for as long as it runs.
type fleet struct {
	t       *testing.T
	root    string
	voters  []fabric.MemberID
	specs   map[fabric.MemberID]memberSpec
	running map[fabric.MemberID]*memberProcess
	seen    [][]string // the lists that members have had
	writers sync.WaitGroup

	mu           sync.Mutex
	acknowledged []string
}

// foundFleet starts member 1 as a group of one.
func foundFleet(t *testing.T, root string) *fleet {
	f := &fleet{
		t:       t,
		root:    root,
		voters:  []fabric.MemberID{1},
		specs:   map[fabric.MemberID]memberSpec{},
		running: map[fabric.MemberID]*memberProcess{},
	}
	t.Cleanup(func() {
		f.kill(f.all()...)
		f.writers.Wait()
	})

	f.provision(1)
	noError(t, ordered.Found(new(Ledger).config(f.specs[1])))
	f.start(1)
	f.settle()
	return f
}

// provision chooses the settings of a member. It gets its own IP address, so that its port stays free.
func (f *fleet) provision(id fabric.MemberID) {
	l, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 1+rand.N(250), rand.N(250), id))
	noError(f.t, err)
	defer l.Close()

	f.specs[id] = memberSpec{
		ID:    id,
		Dir:   filepath.Join(f.root, fmt.Sprint(id)),
		Peers: map[fabric.MemberID]string{id: "http://" + l.Addr().String()},
	}
}

func (f *fleet) url(id fabric.MemberID) string { return f.specs[id].Peers[id] }

func (f *fleet) all() []fabric.MemberID { return slices.Sorted(maps.Keys(f.running)) }

func pick(ids []fabric.MemberID) fabric.MemberID { return ids[rand.N(len(ids))] }

func (f *fleet) start(ids ...fabric.MemberID) {
	for _, id := range ids {
		p := startProcess(f.t, f.specs[id])
		f.running[id] = p
		f.writers.Go(func() {
			for range time.Tick(writeInterval) {
				if _, err := f.write(p); errors.Is(err, rpc.ErrShutdown) {
					return
				}
			}
		})
	}
}

// kill sends SIGKILL to all the members before it waits for any.
func (f *fleet) kill(ids ...fabric.MemberID) {
	f.t.Log("killing", ids)
	for _, id := range ids {
		f.running[id].cmd.Process.Kill()
	}

	for _, id := range ids {
		cmd := f.running[id].cmd
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			f.t.Errorf("member %v has ended by itself: %v", id, err)
		}
		delete(f.running, id)
	}
}

// write appends a unique message.
func (f *fleet) write(p *memberProcess) (message string, err error) {
	message = fmt.Sprintf("%x", rand.Uint64())
	if err := p.Call("Ledger.Append", message, nil); err != nil {
		return "", err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.acknowledged = append(f.acknowledged, message)
	return message, nil
}

func (f *fleet) status(id fabric.MemberID) (s Status) {
	noError(f.t, f.running[id].Call("Ledger.Status", struct{}{}, &s))
	return s
}

// settle waits until all running members have the expected voters and a new message.
func (f *fleet) settle() {
	var message string
	poll.NoError(f.t, "a write succeeds", func() (err error) {
		message, err = f.write(f.running[pick(f.all())])
		return err
	})

	for id := range f.running {
		poll.NoError(f.t, "all members are current", func() error {
			s := f.status(id)
			if !slices.Equal(s.View.Voters, f.voters) || !slices.Contains(s.Messages, message) {
				return fmt.Errorf("member %v has %d messages and the view %+v", id, len(s.Messages), s.View)
			}
			f.seen = append(f.seen, s.Messages)
			return nil
		})
	}
}

// interrupt begins a change, and restarts some members at a random time. It returns the result of the call.
func (f *fleet) interrupt(caller fabric.MemberID, c Change) error {
	choices := [][]fabric.MemberID{{caller}, {pick(f.all())}, f.all()}
	if f.running[c.ID] != nil {
		choices = append(choices, []fabric.MemberID{c.ID})
	}
	victims := choices[rand.N(len(choices))]
	for id := range f.running {
		f.seen = append(f.seen, f.status(id).Messages)
	}

	// If the call returns early, the kill tests that its result is durable.
	result := make(chan error, 1)
	p := f.running[caller]
	go func() { result <- p.Call("Ledger.Change", c, nil) }()
	poll.Within(rand.N(minKillWindow<<rand.N(killWindows)), func() bool { return len(result) > 0 })

	f.kill(victims...)
	f.start(victims...)
	err := <-result
	f.t.Logf("the change %+v at member %v returned %v", c, caller, err)
	return err
}

// repeat makes a change that has been interrupted.
func (f *fleet) repeat(caller fabric.MemberID, c Change) {
	poll.NoError(f.t, fmt.Sprintf("member %v makes the change %+v", caller, c), func() error {
		return f.running[caller].Call("Ledger.Change", c, nil)
	})
}

// add adds a member that knows only the caller.
func (f *fleet) add(id fabric.MemberID) {
	caller := pick(f.all())
	f.provision(id)
	f.specs[id].Peers[caller] = f.url(caller)
	f.start(id)
	f.voters = append(f.voters, id)

	c := Change{ID: id, URL: f.url(id)}
	if err := f.interrupt(caller, c); err != nil {
		f.repeat(caller, c)
	}
	f.settle()
}

// remove removes a member, which may be the caller, and ends it as soon as the call has succeeded.
func (f *fleet) remove(id fabric.MemberID) {
	f.voters = slices.DeleteFunc(f.voters, func(voter fabric.MemberID) bool { return voter == id })
	c := Change{ID: id}
	if err := f.interrupt(pick(f.all()), c); err != nil {
		f.repeat(pick(f.voters), c)
	}

	if f.running[id] != nil {
		f.kill(id)
	}
	f.settle()
}

// check compares a member's messages with all that has been acknowledged and seen.
func (f *fleet) check() error {
	f.mu.Lock()
	acknowledged := slices.Clone(f.acknowledged)
	f.mu.Unlock()
	earlier := f.seen

	f.settle()
	f.t.Logf("checking %d acknowledged messages", len(acknowledged))
	return checkLedger(f.status(f.voters[0]).Messages, acknowledged, earlier)
}

func TestGroupLosesNothingWhileItChangesUnderKills(t *testing.T) {
	for round := range *rounds {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			f := foundFleet(t, t.TempDir())
			for id := fabric.MemberID(2); id <= 5; id++ {
				f.add(id)
			}

			dead := pick(f.voters)
			f.kill(dead)
			if rand.N(2) == 0 {
				f.remove(dead)
				f.add(6)
			} else {
				f.add(6)
				f.remove(dead)
			}

			for len(f.voters) > 1 {
				f.remove(pick(f.voters))
			}
			f.kill(f.voters...)
			f.start(f.voters...)
			noError(t, f.check())
		})
	}
}

func TestLedgerCheckFindsARestoredBackup(t *testing.T) {
	f := foundFleet(t, t.TempDir())
	dir := f.specs[1].Dir
	f.kill(1)
	noError(t, os.CopyFS(dir+".old", os.DirFS(dir)))
	f.start(1)
	noError(t, f.check())

	f.kill(1)
	noError(t, os.RemoveAll(dir))
	noError(t, os.Rename(dir+".old", dir))
	f.start(1)
	if err := f.check(); !errors.Is(err, errLost) {
		t.Errorf("check() = %v, want %v", err, errLost)
	}
}

func TestLedgerCheckFindsRepeatedAndReorderedMessages(t *testing.T) {
	sent := []string{"a", "b"}
	for want, final := range map[error][]string{errRepeated: {"a", "b", "a"}, errForked: {"b", "a"}} {
		if err := checkLedger(final, sent, [][]string{sent}); !errors.Is(err, want) {
			t.Errorf("checkLedger(%v) = %v, want %v", final, err, want)
		}
	}
}

func TestGroupRestartsOnADiskThatAPartialDownloadHasFilled(t *testing.T) {
	const diskSize = 4 << 20
	root := t.TempDir()
	testenv.Require(t, testenv.Root())
	mountErr := syscall.Mount("tmpfs", root, "tmpfs", 0, fmt.Sprint("size=", diskSize))
	testenv.Require(t, testenv.Requirement{Name: "tmpfs mounts", Probe: func() error { return mountErr }})
	t.Cleanup(func() { noError(t, syscall.Unmount(root, syscall.MNT_DETACH)) })

	f := foundFleet(t, root)
	f.kill(1)
	download := filepath.Join(f.specs[1].Dir, "spool", "download-2-1-1-1")
	if err := os.WriteFile(download, make([]byte, diskSize), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("filling the disk returned %v, want ENOSPC", err)
	}

	f.start(1)
	noError(t, f.check())
}

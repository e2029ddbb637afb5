package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

var errBroken = errors.New("the bug in the program")

// failures are the ways in which code of the program can end badly, by what the replica must then say.
var failures = map[string]func() error{
	errBroken.Error():             func() error { return errBroken },
	"panic: " + errBroken.Error(): func() error { panic(errBroken) },
	"exited its goroutine":        func() error { runtime.Goexit(); return nil },
}

// failOnce returns a value for cluster.before that fails in the given method at one member, once it is armed.
func failOnce(armed *atomic.Bool, at fabric.MemberID, method string, fail func() error) func(fabric.MemberID, string) error {
	return func(id fabric.MemberID, called string) error {
		if id == at && called == method && armed.CompareAndSwap(true, false) {
			return fail()
		}
		return nil
	}
}

func TestFailureInAnyMethodStopsMemberWithItsCauseAndLosesNothing(t *testing.T) {
	for _, method := range []string{"Apply", "Save", "Restore", "Commit"} {
		for cause, fail := range failures {
			if method == "Save" && cause == errBroken.Error() {
				continue // It has no result for an error.
			}

			t.Run(method+"/"+cause, func(t *testing.T) {
				test := func(c *cluster) { c.failIn(method, cause, fail) }
				inDurableCluster(t, 3, test)
				if method != "Commit" && sweep.Size(strings.HasPrefix(cause, "panic"), true) {
					inCluster(t, 3, test)
				}
			})
		}
	}
}

// failIn lets a follower that needs a snapshot fail once in the given method.
func (c *cluster) failIn(method, cause string, fail func() error) {
	logged := c.record()
	leader, follower := c.leaveBehind()

	var armed atomic.Bool
	armed.Store(true)
	c.before = failOnce(&armed, follower, method, fail)
	c.start(follower)
	m := c.members[follower]
	for m.Err() == nil && len(c.want) < 100 {
		c.put(leader, 1)
		m.Backup(c.within(time.Second), io.Discard)
	}

	<-m.Done()
	if !strings.Contains(m.Err().Error(), cause) || logged.count(cause) == 0 {
		c.Errorf("the member has stopped with %v, want %q there and in its log", m.Err(), cause)
	}
	if m.Leader() != 0 || m.ReadLocal(c.Context(), func() { c.Error("a read has seen the state") }) == nil {
		c.Error("the stopped member still serves")
	}

	must(c, m.Close())
	c.start(follower)
	c.check(follower)
}

func TestErrorOfApplyNamesIndexAndSkipsNothing(t *testing.T) {
	withBothMachines(t, 1, func(c *cluster) {
		c.record()
		var armed atomic.Bool
		c.before = failOnce(&armed, 1, "Apply", func() error { return syscall.EIO })
		c.start(1)
		c.put(1, 3)

		armed.Store(true)
		_, err := c.members[1].Propose(c.Context(), []byte("last"))
		wantError(c.T, err, syscall.EIO, true)
		must(c, c.members[1].Close())

		c.start(1)
		c.want = append(c.want, "last")
		c.check(1)
		indexes := c.members[1].list.indexes
		if want := fmt.Sprint("command ", indexes[len(indexes)-1]); !strings.Contains(err.Error(), want) {
			c.Errorf("the error is %q, want one with %q", err, want)
		}
	})
}

func TestCommandHasTheSameIndexAtAllMembers(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.start(1, 2, 3)
		c.put(2, 5)
		c.check(1, 2, 3)

		want := c.members[1].list.indexes
		for _, m := range c.members {
			if got := m.list.indexes; !slices.Equal(got, want) || !slices.IsSorted(got) || len(slices.Compact(got)) != 5 {
				c.Errorf("the indexes are %d and %d, want the same five", got, want)
			}
		}
	})
}

func TestFailureDuringOpenOrRecoverIsReturned(t *testing.T) {
	for cause, fail := range failures {
		inCluster(t, 1, func(c *cluster) {
			c.start(1)
			c.put(1, 20)
			must(c, c.members[1].Close())

			broken := &list{before: func(string) error { return fail() }}
			wantRefusal(c.T, c.open(c.config(1), broken), cause)
			_, err := Recover(c.config(1), broken)
			wantRefusal(c.T, err, cause)

			c.start(1)
			c.check(1)
		})
	}
}

func TestFailedSaveIsReportedAndRetriedWithGrowingDelay(t *testing.T) {
	for cause, fail := range failures {
		inCluster(t, 1, func(c *cluster) {
			logged := c.record()
			var attempts []time.Time
			c.before = func(_ fabric.MemberID, method string) error {
				if method != "write" {
					return nil
				}
				if attempts = append(attempts, time.Now()); len(attempts) <= 8 {
					return fail()
				}
				return nil
			}
			c.start(1)
			c.put(1, 10)

			time.Sleep(time.Minute)
			if names := c.files(1, snapshotPrefix); len(names) > 0 {
				c.Errorf("the failed snapshots have left %q", names)
			}
			time.Sleep(3 * time.Minute)
			c.put(1, 1)
			c.cutPower(1)

			var delays []time.Duration
			for i := range 8 {
				delays = append(delays, attempts[i+1].Sub(attempts[i]))
			}
			if got, want := fmt.Sprint(delays), "[1s 2s 4s 8s 16s 32s 1m0s 1m0s]"; got != want || logged.count(cause) != 8 {
				c.Errorf("%q was logged %d times, and the delays are %s, want %s", cause, logged.count(cause), got, want)
			}

			c.start(1)
			c.check(1)
			if c.members[1].list.restores != 1 {
				c.Error("no snapshot has succeeded")
			}
		})
	}
}

func TestSaveThatKeepsFailingStopsMemberAtLimitOfLog(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.record()
		c.before = func(_ fabric.MemberID, method string) error {
			return map[string]error{"write": errBroken}[method]
		}
		c.start(1)
		c.put(1, 8*maxUnsaved-3)

		m := c.members[1]
		for range 3 {
			if _, err := m.Propose(c.Context(), []byte("abc")); err == nil || errors.Is(err, ErrUnknownOutcome) {
				c.want = append(c.want, "abc")
			}
			time.Sleep(time.Millisecond)
		}
		c.awaitFailure(1, errBroken)

		c.before = nil
		c.start(1)
		c.check(1)
	})
}

// What Save has captured, such as a transaction of bbolt, is released only by its function.
func TestFunctionOfSaveIsCalledOnceWhateverTheDiskDoes(t *testing.T) {
	for calls := range 8 {
		withBothMachines(t, 1, func(c *cluster) {
			c.record()
			c.template.SnapshotAfter = 1 << 20
			var writes atomic.Int64
			c.before = in("write", func() { writes.Add(1) })
			c.start(1)
			c.put(1, 1)

			c.disks[1].FailAfter(calls, syscall.ENOSPC)
			c.members[1].Backup(c.Context(), io.Discard)
			c.members[1].Close()
			if saves := c.members[1].list.saves.Load(); saves == 0 || writes.Load() != saves {
				c.Errorf(
					"if the disk fails after %d calls, Save is called %d times, and its function %d times",
					calls,
					saves,
					writes.Load(),
				)
			}
		})
	}
}

func TestHangIsShownAndDelaysNeitherDeadlinesNorDone(t *testing.T) {
	for method, want := range map[string]string{"Apply": "in Apply at index", "Save": "in Save", "write": "the function of Save"} {
		inCluster(t, 1, func(c *cluster) {
			logged := c.record()
			wait, release := c.block()
			c.before = in(method, wait)
			c.start(1)
			m := c.members[1]
			for range 10 {
				m.Propose(c.within(time.Second), []byte("abc"))
			}

			time.Sleep(2 * hangTime)
			if logged.count(want) == 0 {
				c.Errorf("the log lacks %q:\n%s", want, &logged.text)
			}
			if method != "write" {
				wantError(c.T, m.Read(c.within(time.Second), nil), context.DeadlineExceeded, false)
				wantError(c.T, m.ReadLocal(c.Context(), nil), context.DeadlineExceeded, false)
			}
			c.checkMembers(1, "[1] []")

			c.disks[1].FailAfter(0, syscall.EIO)
			m.Propose(c.Context(), nil)
			<-m.Done()
			release()
			must(c, ignore(m.Close(), syscall.EIO))

			c.disks[1].Restart()
			c.start(1)
			c.want = slices.Repeat([]string{"abc"}, 10)
			c.check(1)
		})
	}
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

type savingNothing struct{ *list }

func (savingNothing) Save() func(io.Writer) error { return nil }

func TestSaveThatReturnsNoFunctionReplacesNothing(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		c.put(1, 20)
		must(c, c.members[1].Close())

		_, err := Recover(c.config(1), savingNothing{new(list)})
		wantRefusal(c.T, err, "has returned nil")
		c.start(1)
		c.check(1)
	})
}

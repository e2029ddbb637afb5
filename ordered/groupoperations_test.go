package ordered

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// The burst is longer than the event queue and the window together, and the queue of a slow member takes
// longer than StallAfter to drain.
func TestBurstSlowsTheSendersAndExcludesNobody(t *testing.T) {
	for _, c := range []struct {
		name    string
		slow    []int
		senders int
		durable bool
	}{
		{name: "one slow member", slow: []int{2}, senders: 1},
		{name: "two slow members and two senders", slow: []int{1, 2}, senders: 2},
		{name: "all members slow", slow: []int{0, 1, 2}, senders: 1},
		{name: "durable", slow: []int{2}, senders: 1, durable: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// Syncs take real time, so a durable group gets fewer and slower messages.
				scale := 1
				if c.durable {
					scale = 16
				}

				burst := 9000 / scale
				all := openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) {
					cfg.Durable = c.durable
					cfg.MaxEvents = defaultMaxEvents / scale
					cfg.Window = 1024 / scale
				})
				for _, i := range c.slow {
					all[i].perMessage.Store(int64(scale) * int64(time.Millisecond))
				}

				start := time.Now()
				var senders sync.WaitGroup
				for _, sender := range all[:c.senders] {
					senders.Go(func() { sender.add(t, burst/c.senders) })
				}
				senders.Wait()
				if took := time.Since(start); took < time.Second {
					t.Errorf("the burst took %v, want the receivers to slow it down", took)
				}

				waitForCount(t, burst, all...)
				if s := all[0].State(); s.View.Number != 1 {
					t.Errorf("the group is in view %d, want 1", s.View.Number)
				}
			})
		})
	}
}

func TestOneBigMessageDoesNotExcludeASlowReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) {
			cfg.MaxEvents = 512
			cfg.Window = 64
		})
		all[2].perMessage.Store(int64(10 * time.Millisecond))

		all[0].add(t, 650)
		all[0].Send(t.Context(), fabric.ClassAgreed, make([]byte, MaxMessage-overhead))
		all[0].add(t, 100)
		waitForCount(t, 751, all...)
		if number := all[0].State().View.Number; number != 1 {
			t.Errorf("the group is in view %d, want 1", number)
		}
	})
}

func TestGroupSendWaitsForAViewAndSaysWhyItTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		first := openCounter(p, 1, nil)
		if _, err := first.TrySend(fabric.ClassAgreed, nil); !errors.Is(err, ErrNotReady) {
			t.Errorf("TrySend() = %v, want ErrNotReady", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := first.Send(ctx, fabric.ClassAgreed, []byte("never sent"))
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "not a member") {
			t.Errorf("Send() = %v, want the context's error and the reason for the wait", err)
		}

		var sender sync.WaitGroup
		sender.Go(func() { first.add(t, 1) })
		synctest.Wait()
		other := openCounter(p, 2, nil)
		sender.Wait()
		waitForCount(t, 1, first, other)

		other.stop()
		poll.Until(t, "the view change has begun", func() bool { return len(first.State().Suspects) > 0 })
		time.AfterFunc(time.Second, first.stop)
		for err = nil; err == nil; {
			_, err = first.Send(t.Context(), fabric.ClassAgreed, nil)
		}
		if !errors.Is(err, ErrClosed) {
			t.Errorf("Send() during Close = %v, want ErrClosed", err)
		}
	})
}

// Member 1 stops first, so its state is stale. It is the first to return.
func TestGroupTotalRestartKeepsNewestState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testTotalRestartKeepsNewestState(t, inMemory) })
}

func testTotalRestartKeepsNewestState(t *testing.T, fabricName string) {
	for _, maxHistory := range []int64{defaultMaxHistory, 8 * entryOverhead} {
		p := newTestGroups(t, fabricName, 3)
		tune := func(cfg *Config) {
			patient(cfg)
			cfg.Durable = true
			cfg.MaxHistory = maxHistory
		}

		all := openCounters(p, tune)
		all[0].add(t, 1)
		all[0].stop()
		waitForView(t, all[1].Group, 2)

		all[1].add(t, 98)
		ticket, err := all[1].SendLarge(deadlineContext(t), fabric.ClassAgreed, bytes.NewReader(randomBytes(100<<10)))
		if err != nil {
			t.Fatal(err)
		}
		if err := ticket.Wait(deadlineContext(t)); err != nil {
			t.Fatal(err)
		}
		waitForCount(t, 100, all[1])
		want := all[1].sum.Load()

		for range 2 {
			for _, c := range all {
				c.stop()
			}
			all = openCounters(p, tune)
			waitForCount(t, 100, all...)
			if got := all[0].sum.Load(); got != want || all[0].recoveries.Load() > 0 {
				t.Errorf("the checksum is %x after %d recoveries, want %x and none", got, all[0].recoveries.Load(), want)
			}
		}
	}
}

func TestGroupLogIsTrimmedAtSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxHistory = 50 * entryOverhead
		p := newTestGroups(t, inMemory, 1)
		tune := func(cfg *Config) {
			cfg.Durable = true
			cfg.MaxHistory = maxHistory
		}

		c := openCounter(p, 1, tune)
		for range 40 {
			c.add(t, 25)
		}
		synctest.Wait()
		c.stop()

		c = openCounter(p, 1, tune)
		waitForCount(t, 1000, c)
		files, _ := os.ReadDir(c.spool.dir)
		if size := c.State().History; size > 2*maxHistory || len(files) > 2 {
			t.Errorf("the log has %d bytes and %d snapshots, want at most %d and 2", size, len(files), 2*maxHistory)
		}
	})
}

func TestOpenRefusesDamagedDirectoryAndMemberRecoversWithoutIt(t *testing.T) {
	overwrite := func(text string) func(string) error {
		return func(path string) error {
			data, err := os.ReadFile(path)
			return errors.Join(err, os.WriteFile(path, bytes.ReplaceAll(data, []byte(text), []byte(strings.ToUpper(text))), 0o600))
		}
	}

	for name, c := range map[string]struct {
		pattern string
		damage  func(path string) error
	}{
		"changed message":    {pattern: logFile, damage: overwrite("the last message")},
		"missing log":        {pattern: logFile, damage: os.Remove},
		"truncated log":      {pattern: logFile, damage: func(path string) error { return os.Truncate(path, 10_000) }},
		"truncated votes":    {pattern: viewFile, damage: func(path string) error { return os.Truncate(path, 20) }},
		"missing snapshot":   {pattern: "spool/*", damage: os.Remove},
		"truncated snapshot": {pattern: "spool/*", damage: func(path string) error { return os.Truncate(path, 1) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestGroups(t, inMemory, 3)
				tune := func(cfg *Config) {
					cfg.Durable = true
					cfg.MaxHistory = 8 * entryOverhead
				}
				all := openCounters(p, tune)
				all[0].add(t, 20)
				all[0].Send(t.Context(), fabric.ClassAgreed, []byte("the last message"))
				waitForCount(t, 21, all...)
				synctest.Wait()

				cfg := all[2].cfg
				all[2].stop()
				paths, _ := filepath.Glob(filepath.Join(cfg.Dir, c.pattern))
				for _, path := range paths {
					if err := c.damage(path); err != nil {
						t.Fatal(err)
					}
				}

				cfg.Network = p.meshConfig(3)
				if _, err := Open(cfg); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "on an empty one") {
					t.Fatalf("Open() = %v, want ErrDamaged with advice", err)
				}

				os.RemoveAll(cfg.Dir)
				all[2] = openCounter(p, 3, func(cfg *Config) {
					tune(cfg)
					os.Mkdir(cfg.Dir, 0o700)
				})
				waitForCount(t, 21, all...)
			})
		})
	}
}

// Two members are started as new ones after losing their directories, and form another group.
func TestMemberStopsIfItsLogContradictsTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		all := openCounters(p, durably)
		for range 3 {
			all[0].add(t, 1)
		}
		time.Sleep(time.Second) // The third member may lag, and notices only the loss of what it knows to be committed.
		for _, c := range all {
			c.stop()
		}

		os.RemoveAll(all[0].cfg.Dir)
		os.RemoveAll(all[1].cfg.Dir)
		first, other := openCounter(p, 1, durably), openCounter(p, 2, durably)
		first.add(t, 10)
		for range 2 { // The new group's views pass those of the old one.
			other.stop()
			other = openCounter(p, 2, durably)
			other.add(t, 1)
		}

		old := openCounter(p, 3, durably)
		time.Sleep(5 * time.Second)
		if err := old.events.err(); !errors.Is(err, ErrDiverged) {
			t.Errorf("the old member has the error %v and the state %+v", err, old.State())
		}
	})
}

func TestMemberWithoutDurableStopsAndTheGroupContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		first, _, third := openCounter(p, 1, durably), openCounter(p, 2, durably), openCounter(p, 3, nil)
		first.add(t, 1)
		if <-third.stopped; !strings.Contains(third.err.Error(), "on all members or on none") {
			t.Errorf("Receive() = %v, want an error about Durable", third.err)
		}
	})
}

func TestGroupWaitDeliveredWaitsForRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 1)
		tune := func(cfg *Config) {
			cfg.Durable = true
			cfg.MaxHistory = 10 * entryOverhead

			restore := cfg.Restore
			cfg.Restore = func(r io.Reader) error {
				time.Sleep(time.Second)
				return restore(r)
			}
		}

		// The snapshot has the view and nine messages.
		c := openCounter(p, 1, tune)
		c.add(t, 9)
		time.Sleep(time.Second)
		between := fabric.Timestamp{Time: time.Now().UnixNano()}
		time.Sleep(time.Second)
		c.add(t, 1)
		c.add(t, 1)
		c.add(t, 1)
		c.stop()

		c = openCounter(p, 1, tune)
		if err := c.WaitDelivered(deadlineContext(t), between); err != nil || c.count.Load() < 9 {
			t.Errorf("WaitDelivered() = %v with %d of the 9 earlier messages", err, c.count.Load())
		}
	})
}

func TestGroupDirIsLockedAndTiedToItsMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 2)
		all := openCounters(p, nil)
		open := func(change func(*Config)) error {
			cfg := all[0].cfg
			cfg.Network.Listener = nil
			change(&cfg)
			_, err := Open(cfg)
			return err
		}

		for _, self := range p.voters {
			err := open(func(cfg *Config) { cfg.ID = self })
			if !errors.Is(err, ErrDir) || !strings.Contains(err.Error(), "in use") {
				t.Errorf("member %v opened the directory of a running member: %v", self, err)
			}
		}
		if _, err := all[1].SendLarge(t.Context(), fabric.ClassAgreed, strings.NewReader("x")); err != nil {
			t.Errorf("the attempts have disturbed the running member: %v", err)
		}

		all[0].stop()
		for name, change := range map[string]func(*Config){
			"ID":        func(cfg *Config) { cfg.ID = 2 },
			"ClusterID": func(cfg *Config) { cfg.Network.ClusterID = 7 },
			"Durable":   durably,
		} {
			if err := open(change); !errors.Is(err, ErrDir) || !strings.Contains(err.Error(), "belongs to member 1") {
				t.Errorf("Open() with another %s = %v, want ErrDir", name, err)
			}
		}
		waitForView(t, openCounter(p, 1, nil).Group, 2)
	})
}

// produceBatch lets member 1 produce and seal a key for member 2.
func produceBatch(t *testing.T, producer *counter, n int) {
	t.Helper()
	key := Key{Name: "job", View: producer.State().View.Number, Producers: []fabric.MemberID{1}, Consumers: []fabric.MemberID{2}}
	for range n {
		if err := producer.Produce(t.Context(), key, make([]byte, 8<<10)); err != nil {
			t.Fatal(err)
		}
	}
	if err := producer.Seal(t.Context(), key); err != nil {
		t.Fatal(err)
	}
}

func TestGroupLeaveDeliversWhatWasSentProducedAndSealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := openCounters(newTestGroups(t, inMemory, 3), nil)
		produceBatch(t, all[0], 1000)
		ticket, _ := all[0].Send(t.Context(), fabric.ClassAgreed, nil)
		if err := errors.Join(all[0].Leave(deadlineContext(t)), ticket.Wait(t.Context())); err != nil {
			t.Fatal(err)
		}

		if missing := <-all[1].sealed; all[1].keyed.Load() != 1000 || len(missing) > 0 {
			t.Errorf("%d of 1000 messages arrived; missing producers: %v", all[1].keyed.Load(), missing)
		}
		waitForCount(t, 1, all[1:]...)
	})
}

func TestGroupCloseAndLeaveReportUnsentKeyedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, graceful := range []bool{false, true} {
			all := openCounters(newTestGroups(t, inMemory, 2), nil)
			all[1].stop() // No view can form without it.
			produceBatch(t, all[0], 1)

			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			stop := all[0].Close
			if graceful {
				stop = func() error { return all[0].Leave(ctx) }
			}
			if err := stop(); !errors.Is(err, ErrUnsent) || errors.Is(err, context.DeadlineExceeded) != graceful {
				t.Errorf("graceful: %v; got %v, want ErrUnsent", graceful, err)
			}
		}
	})
}

// Each member leaves as soon as the previous one has been opened again, before that one has the state.
func TestGroupRollingRestartWithLeaveKeepsVolatileState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		all := openCounters(p, nil)
		all[0].add(t, 10)
		for round := range 6 {
			i := round % 3
			if err := all[i].Leave(deadlineContext(t)); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
			all[i] = openCounter(p, p.voters[i], nil)
		}
		waitForCount(t, 10, all...)
	})
}

func TestGroupLastMemberToLeaveGivesUpAndReportsTheLostState(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode mode) {
		for _, n := range []int{1, 3} {
			synctest.Test(t, func(t *testing.T) {
				all := openCounters(newTestGroups(t, inMemory, n), func(cfg *Config) { cfg.Durable = mode == modeDurable })
				errs := make([]error, n)
				var leavers sync.WaitGroup
				for i, c := range all {
					leavers.Go(func() { errs[i] = c.Leave(deadlineContext(t)) })
				}
				leavers.Wait()

				err := errors.Join(errs...)
				if errors.Is(err, ErrLastCopy) != (mode == modeVolatile) || errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%d members left with the errors %v", n, errs)
				}
			})
		}
	})
}

func TestGroupThatCannotFormWarnsAboutFounding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 2)
		forgetful := func(cfg *Config) { os.Mkdir(cfg.Dir, 0o700) }
		first, _ := openCounter(p, 1, forgetful), openCounter(p, 2, forgetful)
		poll.Until(t, "the member warns", func() bool { return first.State().Warnings > 0 })
		if err := first.State().LastWarning; !strings.Contains(err.Error(), "Found") {
			t.Errorf("the warning is %v, want a hint at Found", err)
		}
	})
}

func TestUndeliveredReplyIsNotReportedAsUnsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all []*counter
		all = openCounters(newTestGroups(t, inMemory, 2), func(cfg *Config) {
			cfg.Answer = func(Query) []byte {
				if cfg.ID == 2 {
					all[0].Close()
				}
				return nil
			}
		})

		all[0].Query(deadlineContext(t), nil)
		synctest.Wait()
		if err := all[1].Close(); err != nil {
			t.Errorf("Close() = %v on a member that has produced nothing", err)
		}
	})
}

func TestGroupQueryGetsOneStateFromAllMembers(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode mode) {
		synctest.Test(t, func(t *testing.T) {
			all := openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) { cfg.Durable = mode == modeDurable })
			all[2].perMessage.Store(int64(time.Millisecond))
			var sender sync.WaitGroup
			defer sender.Wait()
			sender.Go(func() { all[1].add(t, 200) })

			for i := range uint64(10) {
				all[0].add(t, 1)
				replies, err := all[0].Query(deadlineContext(t), nil)
				own := replies.Bodies[1]
				if count, _ := binary.Uvarint(own); err != nil || count <= i || len(replies.Left) > 0 {
					t.Fatalf("Query() = %+v, %v, want more than %d messages", replies, err, i)
				}
				if !bytes.Equal(replies.Bodies[2], own) || !bytes.Equal(replies.Bodies[3], own) {
					t.Fatalf("the replies differ: %v", replies.Bodies)
				}
			}
		})
	})
}

func TestGroupQueryNamesMembersThatLeaveOrCannotAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		answer  func(third *counter, released <-chan struct{}) []byte
		wantErr string
	}{
		"crash": {answer: func(third *counter, _ <-chan struct{}) []byte {
			third.Close()
			return nil
		}},
		"hang": {answer: func(_ *counter, released <-chan struct{}) []byte {
			<-released
			return nil
		}},
		"large reply": {
			answer:  func(*counter, <-chan struct{}) []byte { return make([]byte, MaxMessage+1) },
			wantErr: "member 3: its reply",
		},
		"no function": {wantErr: "member 3: set Config.Answer"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				released := make(chan struct{})
				defer close(released)
				var all []*counter
				all = openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) {
					if cfg.ID != 3 {
						return
					}
					cfg.Answer = nil
					if c.answer != nil {
						cfg.Answer = func(Query) []byte { return c.answer(all[2], released) }
					}
				})

				replies, err := all[0].Query(deadlineContext(t), nil)
				if c.wantErr != "" {
					if !errors.Is(err, ErrAnswer) || !strings.Contains(fmt.Sprint(err), c.wantErr) {
						t.Errorf("Query() = %v, want ErrAnswer with %q", err, c.wantErr)
					}
				} else if err != nil || len(replies.Bodies) != 2 || !slices.Equal(replies.Left, []fabric.MemberID{3}) {
					t.Errorf("Query() = %+v, %v, want two replies and member 3 in Left", replies, err)
				}
			})
		})
	}
}

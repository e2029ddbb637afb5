//go:build long

package powerloss

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/example"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/internal/dev/plant"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/ordered"
)

// tableClients is the number of clients that write while the power is cut.
const tableClients = 12

// A tableSite is a durable ordered group whose disks share a power supply.
type tableSite struct {
	*example.Group

	mu           sync.Mutex
	acknowledged map[string]int // the size of each key's value, whose bytes are all the key's last one
	recent       map[string]int // the part of acknowledged that has not been checked yet
	lastKey      int
}

func newTableSite(t *testing.T, kind example.Kind) *tableSite {
	t.Helper()
	testenv.Require(t, testenv.SlowDisks()...)

	// A round fills the log about once, so the power also fails during snapshots.
	kind.Flags = append(kind.Flags, "--max-history=65536")
	g, err := example.New(t.Context(), kind, slowdisk.Model{Kind: slowdisk.Block, Delay: writeDelay}, t.TempDir())
	must(t, err)
	t.Cleanup(func() {
		for i := range example.Size {
			must(t, os.WriteFile(filepath.Join(t.ArtifactDir(), fmt.Sprintf("member-%d.log", i)), []byte(g.Log(i)), 0o644))
		}
		must(t, g.Close())
	})

	s := &tableSite{Group: g, acknowledged: map[string]int{}, recent: map[string]int{}}
	ctx, cancel := context.WithTimeout(t.Context(), roundTimeout)
	defer cancel()
	must(t, s.Form(ctx))
	for i := range example.Size {
		must(t, s.check(ctx, i, nil))
	}
	return s
}

func valueOf(key string, size int) string { return strings.Repeat(key[len(key)-1:], size) }

// write writes a new key, and records it if that succeeds.
func (s *tableSite) write(ctx context.Context, member, size int) {
	s.mu.Lock()
	s.lastKey++
	key := fmt.Sprint(s.lastKey)
	s.mu.Unlock()

	if err := s.Put(ctx, member, key, valueOf(key, size)); err != nil {
		pause(ctx, retryEvery)
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.acknowledged[key] = size
	s.recent[key] = size
}

func (s *tableSite) countRecent() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.recent)
}

// run cuts the power under load, restarts the members and checks them. The given number of disks is slow,
// and their members restart first. With large, one of the writes is a large message.
func (s *tableSite) run(ctx context.Context, slow int, large bool) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	order := rand.Perm(example.Size)
	for _, i := range order[:slow] {
		s.Disks.Disk(i).SetDelay(slowFactor * writeDelay)
	}

	loadCtx, stopLoad := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for i := range tableClients {
		clients.Go(func() {
			if large && i == 0 {
				s.write(loadCtx, order[0], ordered.MaxMessage+1)
			}
			for loadCtx.Err() == nil {
				s.write(loadCtx, i%example.Size, 1+rand.N(200))
			}
		})
	}

	for enough := minRequests + rand.N(minRequests); s.countRecent() < enough && ctx.Err() == nil; {
		pause(ctx, time.Millisecond)
	}
	pause(ctx, rand.N(cutWindow))
	err := s.Disks.CutPower()
	pause(ctx, afterCut)
	stopLoad()
	clients.Wait()

	if err := errors.Join(err, s.Reboot(ctx)); err != nil {
		return err
	}
	for i := range example.Size {
		s.Disks.Disk(i).SetDelay(writeDelay)
	}
	return s.restart(ctx, order)
}

// restart starts the first members of order, which must continue alone, and then the rest. It checks the
// recent writes on each.
func (s *tableSite) restart(ctx context.Context, order []int) error {
	const majority = example.Size/2 + 1
	for _, members := range [][]int{order[:majority], order[majority:]} {
		if err := s.Start(members...); err != nil {
			return err
		}
		for _, i := range members {
			if err := s.check(ctx, i, s.recent); err != nil {
				return err
			}
		}
	}

	clear(s.recent)
	return nil
}

// check waits until a member has applied a new write, and then looks for the given ones.
func (s *tableSite) check(ctx context.Context, member int, writes map[string]int) error {
	marker := fmt.Sprint(rand.Uint64())
	if err := s.PutEventually(ctx, member, "marker", marker); err != nil {
		return fmt.Errorf("%w\n%s", err, s.Log(member))
	}
	for value := ""; value != marker && ctx.Err() == nil; pause(ctx, time.Millisecond) {
		value, _ = s.Get(ctx, member, "marker")
	}

	for key, size := range writes {
		// The member refuses reads if it has been excluded in the meantime.
		value, err := s.Get(ctx, member, key)
		for err != nil && !errors.Is(err, example.ErrNoKey) {
			if ctx.Err() != nil {
				return err
			}
			pause(ctx, retryEvery)
			value, err = s.Get(ctx, member, key)
		}

		if value != valueOf(key, size) {
			return fmt.Errorf("%w: member %d has %.20q for the key %s", errLost, member, value, key)
		}
	}
	return nil
}

func TestDurableGroupLosesNoAcknowledgedMessageInPowerCuts(t *testing.T) {
	s := newTableSite(t, example.DurableTable())
	for i := 1; i <= *cuts; i++ {
		if err := s.run(t.Context(), i%3, i%7 == 2); err != nil {
			t.Fatalf("cut %d: %v\nThe flag -artifacts keeps the members' logs.", i, err)
		}
	}

	for i := range example.Size {
		must(t, s.check(t.Context(), i, s.acknowledged))
	}
	t.Logf("%d power cuts lost none of %d acknowledged messages", *cuts, len(s.acknowledged))
}

func TestDurableGroupLosesMessagesWithoutSyncs(t *testing.T) {
	kind := example.DurableTable()
	kind.Program.Name = "table-without-syncs"
	kind.Program.Overlay = plant.Overlay(t, plant.Edit{
		File: "../../../ordered/journal.go",
		Old:  "return syncData(j.file)",
		New:  "return nil",
	})

	s := newTableSite(t, kind)
	unix.Sync() // Without this, the members would lose their whole logs, and refuse to start.
	err := s.run(t.Context(), 0, false)
	if t.Log(err); !errors.Is(err, errLost) {
		t.Errorf("the power cut was not reported as a loss of messages")
	}
}

func TestDurableMemberStopsWithClearErrorWhenItsDiskIsFull(t *testing.T) {
	s := newTableSite(t, example.DurableTable())
	ctx, cancel := context.WithTimeout(t.Context(), roundTimeout)
	defer cancel()

	// Even the smallest allocation must fail in the end.
	filler, err := os.Create(filepath.Join(s.Disks.Disk(2).Dir(), "filler"))
	must(t, err)
	for offset, size := int64(0), int64(1<<30); size >= 512; {
		if unix.Fallocate(int(filler.Fd()), 0, offset, size) == nil {
			offset += size
		} else {
			size /= 2
		}
	}
	must(t, filler.Close())

	poll.Until(t, "the member has stopped", func() bool {
		s.write(ctx, 0, 10<<10)
		return !s.Running(2)
	})
	if log := s.Log(2); !strings.Contains(log, "no space left on device") {
		t.Errorf("the member has stopped without saying why:\n%s", log)
	}

	must(t, s.check(ctx, 0, s.acknowledged))
	must(t, os.Remove(filler.Name()))
	must(t, s.Start(2))
	must(t, s.check(ctx, 2, s.acknowledged))
}

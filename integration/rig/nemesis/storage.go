package nemesis

import (
	"context"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/load"
)

const (
	// slowSync is the duration of a sync on a slow disk: several heartbeats, but less than the
	// election timeout.
	slowSync = 400 * time.Millisecond
	// backupAge is how long the cluster keeps writing between a backup and its restoration.
	backupAge = time.Second
	// refusalTimeout is how long a restored member may neither serve nor exit before it is replaced.
	refusalTimeout = 20 * time.Second
)

func stallSyncs(_ context.Context, _ *Scene, in *Injection) error {
	impedeSyncs(in, "hang", (*fault.SyncGate).Stall)
	return nil
}

// slowSyncs returns an injector that delays each sync of the victims' WALs.
func slowSyncs(delay time.Duration) injector {
	return func(_ context.Context, _ *Scene, in *Injection) error {
		effect := fmt.Sprintf("take %v for the WAL", delay)
		impedeSyncs(in, effect, func(g *fault.SyncGate) { g.SlowDown(delay) })
		return nil
	}
}

// stallApply keeps the victims from applying entries, while their WALs keep working.
func stallApply(_ context.Context, _ *Scene, in *Injection) error {
	impedeSyncs(in, "hang for the database", (*fault.SyncGate).StallDatabase)
	return nil
}

// impedeSyncs applies impede to the victims' disks. It takes effect when a sync has been delayed on each.
func impedeSyncs(in *Injection, effect string, impede func(*fault.SyncGate)) {
	in.checkEffect = checkSyncDelayed
	in.Observed = "syncs of " + names(in.victims) + " " + effect
	in.healEach(func(h Host) error {
		h.Syncs.Resume()
		return nil
	})

	for _, h := range in.victims {
		impede(h.Syncs)
	}
}

func checkSyncDelayed(h Host) error { return h.Syncs.Delayed() }

// defragment starts a defragmentation that cannot finish until the fault is healed, as if the
// database were large.
func defragment(ctx context.Context, _ *Scene, in *Injection) error {
	h := in.victims[0]
	client, err := h.Member.Client()
	if err != nil {
		return err
	}

	h.Syncs.StallDefragmentation()
	done := make(chan error, 1)
	go func() {
		_, err := client.Defragment(ctx, h.Member.ClientURL)
		done <- err
	}()

	in.Observed = h.Member.Name + " is writing a defragmented database"
	in.heal = func(context.Context) (string, error) {
		defer client.Close()
		h.Syncs.Resume()
		select {
		case err := <-done:
			return "the defragmentation has ended", err
		case <-time.After(observeTimeout):
			return "", fmt.Errorf("%s is still defragmenting after %v", h.Member.Name, observeTimeout)
		}
	}
	in.checkEffect = checkSyncDelayed
	return nil
}

// freezeFileSystem blocks all writes of the victims inside the kernel.
func freezeFileSystem(_ context.Context, _ *Scene, in *Injection) error {
	in.Observed = "the file system of " + names(in.victims) + " is frozen"
	in.healEach(func(h Host) error { return h.FreezableDisk.Thaw() })
	return each(in.victims, func(h Host) error { return h.FreezableDisk.Freeze() })
}

func fillDisk(_ context.Context, _ *Scene, in *Injection) error {
	h := in.victims[0]
	in.Observed = "the disk of " + h.Member.Name + " has no space left"
	in.Down = members(in.victims)
	in.heal = func(context.Context) (string, error) {
		observed := "the member exited"
		if h.Member.Pid() != 0 {
			observed = "the member was still running and was restarted"
		}

		h.Member.Kill() // The member may be about to exit.
		if err := h.MemoryDisk.Free(); err != nil {
			return observed, err
		}
		return observed, h.Member.Start()
	}
	return h.MemoryDisk.Fill()
}

// A backupFunc takes a backup of a running member.
type backupFunc func(context.Context, *cluster.Cluster, *cluster.Member) (*fault.Backup, error)

func copyDataDir(ctx context.Context, _ *cluster.Cluster, m *cluster.Member) (*fault.Backup, error) {
	return fault.CopyDataDir(ctx, m)
}

// restore returns an injector that restarts a member from a backup while the others keep running. If
// the member refuses to serve, healing replaces it, as an operator would.
func restore(save backupFunc) injector {
	return func(ctx context.Context, s *Scene, in *Injection) error {
		h := in.victims[0]
		saving, cancel := context.WithTimeout(ctx, observeTimeout)
		defer cancel()
		backup, err := save(saving, s.Site.Cluster, h.Member)
		if err != nil {
			return err
		}
		defer func() { _ = backup.Remove() }()
		load.Sleep(ctx, backupAge)

		in.Observed = h.Member.Name + " was started from a backup"
		in.Down = members(in.victims)
		in.heal = func(ctx context.Context) (string, error) { return replaceUnlessServing(ctx, s, h) }
		if err := backup.Restore(h.Member); err != nil {
			return err
		}
		return h.Member.Start()
	}
}

func replaceUnlessServing(ctx context.Context, s *Scene, h Host) (observed string, err error) {
	ready, cancel := context.WithTimeout(ctx, refusalTimeout)
	defer cancel()
	if h.Member.WaitReady(ready) == nil {
		return "the member serves clients", nil
	}

	observed = "the member did not serve clients"
	if h.Member.Pid() == 0 {
		observed = "the member exited"
	}
	if err := s.Site.Remove(ctx, h.Host); err != nil {
		return observed, err
	}
	return observed + " and was replaced", s.Site.Add(ctx, h.Host)
}

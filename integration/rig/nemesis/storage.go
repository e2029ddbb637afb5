package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// backupAge is how long the cluster keeps writing between a backup and its restoration.
	backupAge = time.Second
	// refusalTimeout is how long a restored member may neither serve nor exit before it is replaced.
	refusalTimeout = 20 * time.Second
)

func stallSyncs(_ context.Context, v *victim) error {
	v.Syncs.Stall()
	return v.impedeSyncs("hang")
}

func slowSyncs(_ context.Context, v *victim) error {
	v.Syncs.SlowDown(v.step.Delay)
	return v.impedeSyncs(fmt.Sprintf("take %v for the WAL", v.step.Delay))
}

// stallApply keeps the victim from applying entries, while its WAL keeps working.
func stallApply(_ context.Context, v *victim) error {
	v.Syncs.StallDatabase()
	return v.impedeSyncs("hang for the database")
}

// impedeSyncs completes a fault of the victim's gate, which takes effect when a sync has been delayed.
func (v *victim) impedeSyncs(effect string) error {
	v.observed = "syncs of " + v.name + " " + effect
	v.tookEffect = v.Syncs.Delayed
	v.healWith(func() error {
		v.Syncs.Resume()
		return nil
	})
	return nil
}

// defragment starts a defragmentation that cannot finish until the fault is healed, as if the
// database were large.
func defragment(ctx context.Context, v *victim) error {
	v.Syncs.StallDefragmentation()
	client := v.Client()
	done := make(chan error, 1)
	go func() {
		_, err := client.Defragment(ctx, v.member.ClientURL)
		done <- err
	}()

	v.observed = v.name + " is writing a defragmented database"
	v.tookEffect = v.Syncs.Delayed
	v.heal = func(context.Context) (string, error) {
		v.Syncs.Resume()
		select {
		case err := <-done:
			return "the defragmentation has ended", err
		case <-time.After(observeTimeout):
			return "", fmt.Errorf("%s is still defragmenting after %v", v.name, observeTimeout)
		}
	}
	return nil
}

func freezeDisk(_ context.Context, v *victim) error {
	v.observed = "the file system of " + v.name + " is frozen"
	v.healWith(v.FreezableDisk.Thaw)
	return v.FreezableDisk.Freeze()
}

func fillDisk(_ context.Context, v *victim) error {
	v.observed = "the disk of " + v.name + " has no space left"
	v.heal = func(context.Context) (string, error) {
		observed := "the member exited"
		if v.member.Pid() != 0 {
			observed = "the member was still running and was restarted"
		}

		// The member may be about to exit.
		if err := errors.Join(v.awaitKilled(), v.MemoryDisk.Free()); err != nil {
			return observed, err
		}
		return observed, v.member.Start()
	}
	return v.MemoryDisk.Fill()
}

// restore restarts a member from a backup while the others keep running. If the member refuses to serve, healing
// replaces it, as an operator would.
func restore(ctx context.Context, v *victim) error {
	backup, err := v.backUp(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = backup.Remove() }()
	task.Sleep(ctx, backupAge)

	v.observed = v.name + " was started from a backup"
	v.heal = v.replaceUnlessServing
	if err := backup.Restore(v.member); err != nil {
		return err
	}
	return v.member.Start()
}

func (v *victim) backUp(ctx context.Context) (*fault.Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()

	if v.step.Fault == timeline.RestoreSnapshot {
		return fault.SaveSnapshot(ctx, v.scene.site.Cluster, v.member)
	}
	return fault.CopyDataDir(ctx, v.member)
}

func (v *victim) replaceUnlessServing(ctx context.Context) (observed string, err error) {
	ready, cancel := context.WithTimeout(ctx, refusalTimeout)
	defer cancel()
	if v.member.WaitReady(ready) == nil {
		return "the member serves clients", nil
	}

	observed = "the member did not serve clients"
	if v.member.Pid() == 0 {
		observed = "the member exited"
	}
	return observed + " and was replaced", v.scene.site.Replace(ctx, v.Host)
}

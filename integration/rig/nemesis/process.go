package nemesis

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/site"
)

// A member under a CPU limit gets cpuPercent of one CPU. The period is so short that the member is slow, but never
// looks paused.
const (
	cpuPercent = 25
	cpuPeriod  = 10 * time.Millisecond
)

// kill sends SIGKILL. The victim stops at once, but its exit can take as long as a failover, so that counts as the
// effect. Healing starts it again.
func kill(_ context.Context, v *victim) error {
	v.tookEffect = v.awaitKilled
	v.observed = v.name + " exited"
	v.healWith(v.restart)
	return v.member.Signal(syscall.SIGKILL)
}

// terminate sends SIGTERM, and SIGKILL after the cluster's StopTimeout. Healing starts the victim again.
func terminate(_ context.Context, v *victim) error {
	v.observed = v.name + " exited"
	v.healWith(v.restart)
	if v.member.Pid() == 0 {
		return fmt.Errorf("stop %s: %w", v.name, cluster.ErrNotRunning)
	}

	v.member.Stop()
	return v.awaitKilled()
}

func (v *victim) restart() error { return errors.Join(v.awaitKilled(), v.member.Start()) }

// awaitKilled kills the member if it still has a process, and waits until that has exited.
func (v *victim) awaitKilled() error {
	v.member.Kill()

	// Kill returns at once for a process that has just been reaped, which Pid can still report.
	return observe(context.Background(), func() error {
		if v.member.Pid() != 0 {
			return fmt.Errorf("%s is still running after SIGKILL", v.name)
		}
		return nil
	})
}

func pause(ctx context.Context, v *victim) error {
	v.observed = "the kernel reports " + v.name + " as stopped"
	if err := v.member.Pause(); err != nil {
		return err
	}
	v.healWith(v.member.Resume)

	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	return v.member.WaitPaused(ctx)
}

// swap stops a member gracefully and restarts it with the site's other server. Healing changes it back.
func swap(ctx context.Context, v *victim) (err error) {
	cfg := v.scene.site.Config
	v.heal = func(ctx context.Context) (string, error) { return restartAs(ctx, v.member, cfg.Server) }
	v.observed, err = restartAs(ctx, v.member, cfg.Other)
	return err
}

func restartAs(ctx context.Context, m *cluster.Member, server site.Server) (observed string, err error) {
	m.Stop()
	m.SetBinary(server.Path)
	if err := m.Restart(ctx); err != nil {
		return "", err
	}

	states, err := m.States(ctx)
	if err != nil {
		return "", err
	}

	name := "dv"
	if server.Stock {
		name = "stock"
	}
	if runsStock := len(states) == 0; runsStock != server.Stock {
		return "", fmt.Errorf("%s does not run as %s: check that %s is the right binary", m.Name, name, server.Path)
	}
	return m.Name + " now runs as " + name, nil
}

// limitCPU limits a member's CPU time. It takes effect when the member has run into the limit.
func limitCPU(_ context.Context, v *victim) error {
	v.observed = fmt.Sprintf("the kernel throttles %s to %d %% of a CPU", v.name, cpuPercent)
	v.tookEffect = v.CPU.Throttled
	v.healWith(v.CPU.Lift)
	return v.CPU.Limit(cpuPercent, cpuPeriod)
}

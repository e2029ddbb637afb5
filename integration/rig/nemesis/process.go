package nemesis

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
)

const (
	// restarts is how often restartWithPeerDown restarts a member. The member runs for restartPause
	// before each restart, so that the leader performs one quorum check while the member is present.
	restarts     = 3
	restartPause = time.Second

	// A member under a CPU limit gets cpuPercent of one CPU. The period is so short that the member
	// is slow, but never looks paused.
	cpuPercent = 25
	cpuPeriod  = 10 * time.Millisecond
)

func start(h Host) error { return h.Member.Start() }

// kill sends SIGKILL. The victims stop at once, but their exit can take as long as a failover, so it
// counts as the effect. Healing starts them again.
func kill(_ context.Context, _ *Scene, in *Injection) error {
	in.checkEffect = awaitKilled
	return end(in, func(h Host) error { return h.Member.Signal(syscall.SIGKILL) })
}

// terminate sends SIGTERM, and SIGKILL after the cluster's StopTimeout. Healing starts the victims again.
func terminate(_ context.Context, _ *Scene, in *Injection) error {
	return end(in, func(h Host) error {
		h.Member.Stop()
		return awaitKilled(h)
	})
}

func end(in *Injection, stop func(Host) error) error {
	in.Observed = names(in.victims) + " exited"
	in.Down = members(in.victims)
	in.healEach(func(h Host) error {
		// An injection that has failed at one victim has not waited for the others.
		return errors.Join(awaitKilled(h), start(h))
	})

	return each(in.victims, func(h Host) error {
		if h.Member.Pid() == 0 {
			return fmt.Errorf("stop %s: %w", h.Member.Name, cluster.ErrNotRunning)
		}
		return stop(h)
	})
}

// awaitKilled kills a member if it still has a process, and waits until that has exited.
func awaitKilled(h Host) error {
	h.Member.Kill()

	// Kill returns at once for a process that has just been reaped, which Pid can still report.
	return observe(context.Background(), func() error {
		if h.Member.Pid() != 0 {
			return fmt.Errorf("%s is still running after SIGKILL", h.Member.Name)
		}
		return nil
	})
}

func pause(ctx context.Context, _ *Scene, in *Injection) error {
	in.Observed = "the kernel reports " + names(in.victims) + " as stopped"
	in.healEach(func(h Host) error { return h.Member.Resume() })
	if err := each(in.victims, func(h Host) error { return h.Member.Pause() }); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	return each(in.victims, func(h Host) error { return h.Member.WaitPaused(ctx) })
}

// restartWithPeerDown takes down as many followers as the cluster can tolerate, and cuts their
// links so that their hosts do not even refuse connections. It then repeatedly restarts another
// follower, without which the leader has no quorum.
func restartWithPeerDown(ctx context.Context, s *Scene, in *Injection) error {
	up := majority(s.Hosts)
	down := s.Hosts[len(up):]
	m := in.victims[0].Member

	in.Observed = fmt.Sprintf("%s was restarted %d times with %s down", m.Name, restarts, names(down))
	in.Down = members(down)
	in.heal = func(ctx context.Context) (string, error) {
		return "", errors.Join(s.Links.Cut(ctx, nil), each(down, start))
	}

	err := s.Links.Cut(ctx, netns.Between(indexes(up), indexes(down)))
	for _, h := range down {
		h.Member.Kill()
	}
	if err != nil {
		return err
	}

	for range restarts {
		if !load.Sleep(ctx, min(restartPause, s.Duration)) {
			return ctx.Err()
		}
		m.Kill()
		if err := m.Restart(ctx); err != nil {
			return err
		}
	}
	return nil
}

// swap stops a member gracefully and restarts it with the site's other server. Healing changes it back.
func swap(ctx context.Context, s *Scene, in *Injection) (err error) {
	m := in.victims[0].Member
	in.heal = func(ctx context.Context) (string, error) { return restartAs(ctx, m, s.Site.Config.Server) }
	in.Observed, err = restartAs(ctx, m, s.Site.Config.Other)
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
	runsStock := len(states) == 0
	if runsStock != server.Stock {
		return "", fmt.Errorf("%s does not run as %s: check that %s is the right binary",
			m.Name, name, server.Path)
	}
	return m.Name + " now runs as " + name, nil
}

// limitCPU limits a member's CPU time. It takes effect when the member has run into the limit.
func limitCPU(_ context.Context, _ *Scene, in *Injection) error {
	h := in.victims[0]
	in.Observed = fmt.Sprintf("the kernel throttles %s to %d %% of a CPU", h.Member.Name, cpuPercent)
	in.healEach(func(h Host) error { return h.CPU.Lift() })
	in.checkEffect = func(h Host) error { return h.CPU.Throttled() }

	return h.CPU.Limit(cpuPercent, cpuPeriod)
}

package demo

import (
	"bufio"
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
)

const (
	// dashboardWait is how long an interactive user has to open the dashboard before the leader is
	// killed.
	dashboardWait = 20 * time.Second
	// scenePause is how long the demo pauses after a step while the dashboard is open, so that the
	// viewer can follow it.
	scenePause = 4 * time.Second
	// While the dashboard is open, the demo writes to the key pulseKey at the interval pulseEvery,
	// so that the dashboard has a write latency to show.
	pulseKey     = "pulse"
	pulseEvery   = 50 * time.Millisecond
	pulseTimeout = time.Second
)

// show starts the dashboard and begins reading the keyboard.
func (r *run) show(ctx context.Context) (err error) {
	flags := r.cluster.Flags()
	cfg := adminclient.Config{Endpoints: r.cluster.Endpoints()}
	cfg.TLS.TrustedCAFile, cfg.TLS.CertFile, cfg.TLS.KeyFile = flags["cacert"], flags["cert"], flags["key"]
	if r.page, err = dashboard.Start(dashboard.Config{Client: cfg, Listen: r.cfg.Listen}); err != nil {
		return err
	}
	r.out.step("watch it at %s", r.page.URL())
	cli, err := r.cluster.Client()
	if err != nil {
		return err
	}
	r.pulse.Go(func() {
		defer cli.Close()
		t := time.NewTicker(pulseEvery)
		defer t.Stop()
		for ; ctx.Err() == nil; <-t.C {
			if r.page.Watched() {
				put, cancel := context.WithTimeout(ctx, pulseTimeout)
				_, _ = cli.Put(put, pulseKey, "") // the dashboard shows failed writes
				cancel()
			}
		}
	})
	if r.cfg.Keys != nil {
		r.enter = make(chan struct{}, 1)
		go func() { // Nothing waits for this goroutine, because a read from a terminal cannot be interrupted.
			for lines := bufio.NewScanner(r.cfg.Keys); lines.Scan(); {
				select {
				case r.enter <- struct{}{}:
				default:
				}
			}
		}()
	}
	return nil
}

// waitForViewer gives an interactive user time to open the dashboard.
func (r *run) waitForViewer(ctx context.Context) error {
	if r.enter != nil && !r.page.Watched() {
		r.out.step("open %s to see the failover (waiting up to %v; press Enter to continue now)", r.page.URL(), dashboardWait)
		t := time.NewTicker(pulseEvery)
		defer t.Stop()
		for end := time.Now().Add(dashboardWait); !r.page.Watched() && time.Now().Before(end); {
			select {
			case <-t.C:
			case <-r.enter:
				return nil
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return r.linger(ctx)
}

// linger pauses the demo briefly if the dashboard is open, so that the viewer can follow it.
func (r *run) linger(ctx context.Context) error {
	if r.page.Watched() {
		select {
		case <-time.After(scenePause):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// stay kills the leader again whenever the user presses Enter, until ctx is done.
func (r *run) stay(ctx context.Context) {
	r.out.say("\nThe dashboard is at %s", r.page.URL())
	if r.enter != nil {
		r.out.say("Press Enter to kill the leader again.")
	}
	select {
	case <-r.enter: // discard an earlier key press
	default:
	}
	r.out.say("The cluster stays up until Ctrl-C.")
	for {
		select {
		case <-r.enter:
		case <-ctx.Done():
			return
		}
		if err := each(ctx, r.restartKilled, r.killLeader, r.linger, r.restart); err != nil && ctx.Err() == nil {
			r.out.step("failover failed: %v", err)
		}
	}
}

// restartKilled restarts any members that the user killed manually.
func (r *run) restartKilled(ctx context.Context) (err error) {
	for _, m := range r.cluster.Members() {
		if m.Pid() == 0 {
			err = errors.Join(err, m.Start())
			r.out.step("starting %s again (pid %d)", m.Name, m.Pid())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	for _, m := range r.cluster.Members() {
		err = errors.Join(err, m.WaitReady(ctx))
	}
	return err
}

package demo

import (
	"bufio"
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/dashboard"
)

const (
	// invitation is how long somebody at a terminal has to open the page before the leader is killed.
	invitation = 20 * time.Second
	// scene is how long a state is left alone while the page is open, so that one can see it.
	scene = 4 * time.Second
	// While the page is open pulseKey is written every pulseEvery, so that there is a latency to show.
	pulseKey     = "pulse"
	pulseEvery   = 50 * time.Millisecond
	pulseTimeout = time.Second
)

// show serves the dashboard, and listens to the keyboard.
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
				_, _ = cli.Put(put, pulseKey, "") // the page shows those that fail
				cancel()
			}
		}
	})
	if r.cfg.Keys != nil {
		r.enter = make(chan struct{}, 1)
		go func() { // a read of a terminal cannot be ended, so nobody waits for this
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

// invite gives somebody at a terminal the time to open the page.
func (r *run) invite(ctx context.Context) error {
	if r.enter != nil && !r.page.Watched() {
		r.out.step("open %s to see the leader die (waiting %v for that; Enter goes on at once)", r.page.URL(), invitation)
		t := time.NewTicker(pulseEvery)
		defer t.Stop()
		for end := time.Now().Add(invitation); !r.page.Watched() && time.Now().Before(end); {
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

// linger waits for a scene if the page is open.
func (r *run) linger(ctx context.Context) error {
	if r.page.Watched() {
		select {
		case <-time.After(scene):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// stay kills the leader again for each Enter, until ctx ends.
func (r *run) stay(ctx context.Context) {
	r.out.say("\nThe dashboard is at %s", r.page.URL())
	if r.enter != nil {
		r.out.say("Enter kills the leader again.")
	}
	select {
	case <-r.enter: // of somebody who was impatient before
	default:
	}
	r.out.say("The cluster stays up until Ctrl-C.")
	for {
		select {
		case <-r.enter:
		case <-ctx.Done():
			return
		}
		if err := each(ctx, r.revive, r.killLeader, r.linger, r.restart); err != nil && ctx.Err() == nil {
			r.out.step("that failed: %v", err)
		}
	}
}

// revive starts the members that were killed by hand.
func (r *run) revive(ctx context.Context) (err error) {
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

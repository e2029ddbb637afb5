package demo

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
)

const (
	// scenePause is how long a killed leader stays down, so that the viewer of the dashboard can follow.
	scenePause = 4 * time.Second
	// While the dashboard is open, the demo writes to the key pulseKey at the interval pulseEvery,
	// so that the dashboard has a write latency to show.
	pulseKey     = "pulse"
	pulseEvery   = 50 * time.Millisecond
	pulseTimeout = time.Second
)

// stay serves a dashboard and kills the leader again whenever the user presses Enter, until ctx is done.
func (r *run) stay(ctx context.Context) error {
	flags := r.ordered.Flags()
	cfg := adminclient.Config{Endpoints: r.ordered.Endpoints()}
	cfg.TLS.TrustedCAFile = flags["cacert"]
	cfg.TLS.CertFile = flags["cert"]
	cfg.TLS.KeyFile = flags["key"]
	page, err := dashboard.Start(dashboard.Config{Client: cfg, Listen: r.cfg.Listen})
	if err != nil {
		return err
	}
	defer page.Close()

	cli, err := r.ordered.Client()
	if err != nil {
		return err
	}
	defer cli.Close()

	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { pulse(ctx, cli, page) })

	r.printCommands()
	r.heading("The dashboard is at %s", page.URL())
	var enter <-chan struct{}
	if r.cfg.Keys != nil {
		enter = readLines(r.cfg.Keys)
		r.say("Press Enter to kill the leader again.")
	}
	r.say("The cluster stays up until Ctrl-C.")

	for {
		select {
		case <-enter:
		case <-ctx.Done():
			return nil
		}

		err := r.restartKilled(ctx)
		if err == nil {
			err = r.failOver(ctx, "etcd-dv", r.ordered, scenePause)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			r.detail("The failover failed: %v", err)
		}
		r.printKillCommands()
	}
}

// pulse writes while the dashboard is open, until ctx is done.
func pulse(ctx context.Context, cli clientv3.KV, page *dashboard.Dashboard) {
	for tick := time.Tick(pulseEvery); ctx.Err() == nil; <-tick {
		if page.Watched() {
			put, cancel := context.WithTimeout(ctx, pulseTimeout)
			_, _ = cli.Put(put, pulseKey, "") // The dashboard shows failed writes.
			cancel()
		}
	}
}

// readLines returns a channel that signals lines of input. At most one signal is pending.
func readLines(keys io.Reader) <-chan struct{} {
	enter := make(chan struct{}, 1)

	// Nothing waits for this goroutine, because a read from a terminal cannot be interrupted.
	go func() {
		for lines := bufio.NewScanner(keys); lines.Scan(); {
			select {
			case enter <- struct{}{}:
			default:
			}
		}
	}()
	return enter
}

// printCommands prints commands that the user can try while the cluster is running.
func (r *run) printCommands() {
	r.heading("Commands to try")
	flags := r.ordered.Flags()
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		r.detail("export ETCDCTL_%s=%s", strings.ToUpper(name), flags[name])
	}
	r.detail("%s status", r.cfg.Tool)

	if _, err := exec.LookPath(r.cfg.Etcdctl); err != nil {
		r.detail("make etcdctl")
	}
	r.detail("%s put greeting hello", r.cfg.Etcdctl)
	r.printKillCommands()
}

// printKillCommands prints a command for each running member. A restart makes the earlier ones stale.
func (r *run) printKillCommands() {
	for _, m := range r.ordered.Members() {
		if pid := m.Pid(); pid != 0 {
			r.detail("kill -9 %d    # %s, log: %s", pid, m.Name, m.LogPath())
		}
	}
}

// restartKilled restarts any members that the user killed manually.
func (r *run) restartKilled(ctx context.Context) (err error) {
	for _, m := range r.ordered.Members() {
		if m.Pid() == 0 {
			err = errors.Join(err, m.Start())
			r.detail("starting %s again (pid %d)", m.Name, m.Pid())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	for _, m := range r.ordered.Members() {
		err = errors.Join(err, m.WaitReady(ctx))
	}
	return err
}

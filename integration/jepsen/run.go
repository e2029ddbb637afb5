package jepsen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

const (
	// recoverTimeout bounds how long a cluster without a fault may take to answer through every member.
	recoverTimeout = time.Minute
	// A new cluster rests for an interval, up to maxRest: members that have just started wait longer before they suspect anybody.
	maxRest = 3 * time.Second
)

// What the nemesis writes into a history.
const (
	opStart = "start" // a fault
	opHeal  = "heal"
	opRead  = "read" // through every member
	opCrash = "crash"
)

// run is a test under way.
type run struct {
	lab
	history *history.Writer
	log     io.Writer
}

// Inside runs the test in dir and writes its history. It is for the process that Run starts. A cluster that
// misbehaves is no error: the history has that.
func Inside(ctx context.Context, dir string, log io.Writer) (err error) {
	if os.Getenv(insideVar) == "" {
		return errors.New("this is for the process that raftdv jepsen starts in namespaces of its own")
	}
	r := &run{lab: lab{dir: dir}, log: log}
	if r.test, err = ReadTest(dir); err != nil {
		return err
	}
	if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}); err != nil {
		return refused(err)
	}
	file, err := os.Create(filepath.Join(dir, historyFile))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.close(), file.Close()) }()
	if err := r.open(ctx, os.Getenv(insideVar)); err != nil {
		return err
	}
	fmt.Fprintf(log, "to watch: raftdv dashboard --endpoints %s\n", strings.Join(r.cluster.Endpoints(), ","))
	if err := until(ctx, recoverTimeout, r.read); err != nil { // so that all clients are connected
		return err
	}
	sleep(ctx.Done(), min(r.test.Interval, maxRest))
	r.history = history.NewWriter(file)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	clients.Go(func() { workload.New(r.test.Config, r.history, r.client).Run(ctx, stop) })
	if r.follow(ctx) {
		sleep(ctx.Done(), r.test.TimeLimit-r.history.Now())
	}
	close(stop)
	clients.Wait()
	r.noteCrashes()
	return errors.Join(r.history.Err(), ctx.Err())
}

// follow makes the faults of the schedule. It ends early, with false, when the cluster does not recover.
func (r *run) follow(ctx context.Context) bool {
	for _, f := range r.test.Schedule {
		if !sleep(ctx.Done(), f.At-r.history.Now()) {
			return false
		}
		r.struck++
		r.noteCrashes()
		var heal healer
		r.do(opStart, &f, func() (seen string, err error) {
			order, err := r.order(ctx, &f)
			if err == nil {
				seen, heal, err = f.kind().strike(ctx, &r.lab, order)
			}
			return seen, err
		})
		if heal != nil {
			sleep(ctx.Done(), f.For)
			r.noteCrashes()
			r.do(opHeal, &f, func() (string, error) { return heal(ctx) })
		}
		r.ended = nil
		r.noteCrashes()
		if !r.do(opRead, &f, func() (string, error) { return "every member answers", until(ctx, recoverTimeout, r.read) }) {
			return false
		}
	}
	return true
}

// do writes an operation of the nemesis into history and log, and reports whether it is ok.
func (r *run) do(name string, f *Fault, do func() (seen string, err error)) bool {
	op := history.Op{Process: history.Nemesis, F: name, Value: history.Value{Fault: f.Name()}}
	r.history.Do(&op, func() history.Type {
		seen, err := do()
		if err != nil {
			op.Error = err.Error()
			return history.Info
		}
		op.Value.Seen = seen
		return history.OK
	})
	if name != opRead || op.Type != history.OK {
		fmt.Fprintf(r.log, "%7.1f s  %s\n", r.history.Now().Seconds(), &op)
	}
	return op.Type == history.OK
}

// read reads through every member, linearizably.
func (r *run) read(ctx context.Context) error {
	for i, h := range r.hosts {
		if h.member == nil {
			return fmt.Errorf("host %d has no member", i+1)
		}
		if _, err := h.client.Get(ctx, "nemesis"); err != nil {
			return fmt.Errorf("%s does not answer: %w", h.member.Name, err)
		}
	}
	return nil
}

// noteCrashes starts members again that have ended by themselves.
func (r *run) noteCrashes() {
	for _, m := range r.cluster.Members() {
		if m.Pid() != 0 || slices.Contains(r.ended, m) {
			continue
		}
		op := history.Op{Process: history.Nemesis, F: opCrash, Member: m.Name}
		r.history.Do(&op, func() history.Type {
			if err := m.Start(); err != nil {
				op.Error = err.Error()
			}
			return history.OK
		})
		fmt.Fprintf(r.log, "%7.1f s  %s has ended by itself, and is started again\n", r.history.Now().Seconds(), m.Name)
	}
}

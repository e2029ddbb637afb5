package demo

import (
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
)

// A printer writes lines of output and prefixes each step with the elapsed time.
type printer struct {
	mu    sync.Mutex
	w     io.Writer
	begin time.Time
}

func newPrinter(w io.Writer) *printer { return &printer{w: w, begin: time.Now()} }

func (p *printer) step(format string, args ...any) {
	p.line(fmt.Sprintf("[%6.2fs] ", time.Since(p.begin).Seconds()), format, args...)
}

func (p *printer) detail(format string, args ...any) { p.line("           ", format, args...) }
func (p *printer) say(format string, args ...any)    { p.line("", format, args...) }

func (p *printer) line(lead, format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintln(p.w, lead+fmt.Sprintf(format, args...))
}

func (r *run) summary() {
	r.out.say("\nSummary")
	r.out.say("  acknowledged puts   %d, none lost", r.acked.Writes())
	r.out.say("  put/s               %.0f (%d writers)", r.rate, writers)
	r.out.say("  recovery            %v from kill -9 of the leader to the next acknowledged put", r.recovery.firstWrite.Round(time.Millisecond))
	if r.stock != nil {
		r.out.say("  stock etcd          %v for the same: %.0f times as long", r.stock.firstWrite.Round(time.Millisecond), float64(r.stock.firstWrite)/float64(r.recovery.firstWrite))
	}
	r.out.say("  sequential clients  %v", r.recovery.requests)
	if r.stock != nil {
		r.out.say("  stock etcd          %v", r.stock.requests)
	}
	if r.election != nil {
		r.out.say("  election            %s", describe(r.election))
	}
	if r.damage != "" {
		r.out.say("  flipped bit         %s, and no client read the wrong value", r.damage)
	}
	r.out.say("  routes")
	for _, l := range r.routes {
		r.out.say("    %s", l)
	}
	r.printManualCommands()
}

// printManualCommands prints commands that the user can try while the cluster is running.
func (r *run) printManualCommands() {
	if !r.cfg.Stay {
		r.out.say("\nTo keep the cluster running and explore it: %s demo --stay", r.cfg.Lab)
		return
	}
	flags := r.cluster.Flags()
	r.out.say("\nCommands to try")
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		r.out.say("  export ETCDCTL_%s=%s", strings.ToUpper(name), flags[name])
	}
	ctl, err := exec.LookPath(r.cfg.Etcdctl)
	if err != nil {
		ctl = r.cfg.Etcdctl
		r.out.say("  # %s was not found: build it with make etcdctl", ctl)
	}
	for _, c := range []string{"endpoint status -w table", "put greeting hello", "get greeting", "get " + load.Prefix + " --prefix --limit 5", "check perf"} {
		r.out.say("  %s %s", ctl, c)
	}
	r.out.say("  %s status", r.cfg.Tool)
	for _, m := range r.cluster.Members() {
		r.out.say("  kill -9 %d    # %s, log: %s", m.Pid(), m.Name, m.LogPath())
	}
}

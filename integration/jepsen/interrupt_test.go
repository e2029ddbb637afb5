//go:build e2e

package jepsen

import (
	"bufio"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
)

// interrupt runs the tool, and sends it a signal when it reports its n-th injection.
func (u user) interrupt(signal os.Signal, n int, args string) {
	u.Helper()
	cmd := u.command(filepath.Join(u.dir, "raftdv-lab"), append([]string{"jepsen"}, strings.Fields(args)...)...)
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		u.Fatal("start the tool: ", err)
	}

	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.Contains(lines.Text(), " s  start ") {
			if n--; n == 0 {
				cmd.Process.Signal(signal)
			}
		}
	}
	if err := cmd.Wait(); n > 0 || err == nil {
		u.Fatalf("the tool was not interrupted: %v", err)
	}
}

const oneFault = "--workload register --rate 50 --nemesis partition --nemesis-interval 2 --time-limit 4 --seed 7"

func TestResumedCommandWritesReportsOfUninterruptedOne(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	const args = oneFault + " --transport dv,stock --resume"
	u.interrupt(os.Interrupt, 2, args)
	wantText(t, u.jepsen(2, "check store/latest"), "incomplete")

	out := u.jepsen(0, args)
	entries := u.entries()
	if len(entries) != 3 {
		t.Fatalf("the store has %d tests, want 3:\n%s", len(entries), out)
	}
	stock, dv, interrupted := entries[0], entries[1], entries[2]
	for _, e := range []Entry{dv, interrupted} {
		mustCheck(t, e.Dir)
	}
	wantText(t, readPage(t, dv.Dir, ReportFile), "<th>stock, 3 members", stock.Time()+"/index.html")
	wantText(t, readPage(t, stock.Dir, ReportFile), "<th>dv, 3 members", dv.Time()+"/index.html")

	// The page names the victims, and agrees with the terminal on when the fault began and ended.
	times := regexp.MustCompile(`([\d.]+) s  (?:start|heal) `).FindAllStringSubmatch(out, -1)
	wantText(t, readPage(t, stock.Dir, ReportFile), "</b><td>"+times[0][1]+"<td>"+times[1][1]+"<td>")
}

// A second Ctrl-C kills the tool too.
func TestKilledToolLeavesNoTemporaryDirectory(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	u.interrupt(os.Kill, 1, oneFault)
	poll.Until(t, "the temporary directory is removed", func() bool {
		left, err := os.ReadDir(filepath.Join(u.dir, "tmp"))
		return err == nil && len(left) == 0
	})
}

func TestBinaryThatChangesDuringTestGetsNoResults(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	u.script("rebuilt", `echo >>"$0"`+"\nexec "+u.dir+`/etcd-dv "$@"`)
	if err := os.Chmod(filepath.Join(u.dir, "rebuilt"), 0o777); err != nil {
		t.Fatal(err)
	}
	wantText(t, u.jepsen(255, "--dv rebuilt --workload register --time-limit 1"), "has changed during the test")
}

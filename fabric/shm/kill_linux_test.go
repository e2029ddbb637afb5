//go:build e2e

package shm

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/internal/killtest"
)

// These flags limit the test that kills a peer process. For a full run, use -tags e2e
// -kills 10000 -killtime 1h -timeout 2h.
var (
	kills    = flag.Int("kills", 10, "number of writer processes that the kill test kills")
	killTime = flag.Duration("killtime", 9*time.Second, "time limit for the kill test")
	killSeed = flag.Uint64("killseed", 1, "random seed for the kill test")
)

func TestKilledPeerCorruptsAndLeaksNothing(t *testing.T) { killPeers(t, *kills, *killTime) }

// killPeers kills the given number of peers, unless the time runs out, and then checks for leaks.
func killPeers(t *testing.T, kills int, limit time.Duration) {
	dir, files := testDir(t), openFiles(t)
	killtest.RunKilledWriter(t, openMember, dir, kills, limit, *killSeed)
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	if left := strings.Count(string(maps), "dv-segment"); left > 0 {
		t.Errorf("%d segments are still mapped", left)
	}
	if now := openFiles(t); now > files {
		t.Errorf("%d files are open, want at most %d", now, files)
	}
}

func TestLinkSurvivesSuspendedPeerProcess(t *testing.T) {
	killtest.RunStoppedWriter(t, openMember, testDir(t))
}

package shm

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
)

// These flags limit the test that kills a peer process. For a full run, use -kills 10000 -killtime
// 1h -timeout 2h.
var (
	kills    = flag.Int("kills", 150, "number of writer processes that the kill test kills")
	killTime = flag.Duration("killtime", 9*time.Second, "time limit for the kill test")
	killSeed = flag.Uint64("killseed", 1, "random seed for the kill test")
)

// openMember is the fabrictest.Opener for the tests that use two processes.
func openMember(dir string, self fabric.MemberID, incarnation uint64, h fabric.Handler) (fabric.Port, func(fabric.MemberID, uint64) error, error) {
	p, err := New(Config{Dir: dir, Options: Options{Self: self, Incarnation: incarnation}}, h)
	return p, func(peer fabric.MemberID, incarnation uint64) error {
		return p.Connect(peer, Session{PeerIncarnation: incarnation, Key: []byte("a key for two processes")})
	}, err
}

func TestKilledPeerCorruptsAndLeaksNothing(t *testing.T) {
	dir, files := testDir(t), openFiles(t)
	fabrictest.RunKilledWriter(t, openMember, dir, *kills, *killTime, *killSeed)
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
	fabrictest.RunStoppedWriter(t, openMember, testDir(t))
}

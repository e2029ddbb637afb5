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

// How often writers are killed, and for how long at most: the full number is
// 10,000, by -kills 10000 -killtime 1h -timeout 2h.
var (
	kills    = flag.Int("kills", 150, "how many writers the kill test kills")
	killTime = flag.Duration("killtime", 9*time.Second, "for how long at most it goes on")
	killSeed = flag.Uint64("killseed", 1, "seed of the kill test")
)

// openMember opens the port of a member of a test with two processes.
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
		t.Errorf("%d files are open, %d before", now, files)
	}
}

func TestLinkSurvivesStoppedPeer(t *testing.T) {
	fabrictest.RunStoppedWriter(t, openMember, testDir(t))
}

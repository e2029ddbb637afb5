//go:build long

package powerloss

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// writeDelay is the duration of a write to a healthy disk, and slowFactor multiplies it for a slow disk.
	writeDelay, slowFactor = time.Millisecond, 10
	// roundTimeout bounds a round. It is generous, because the machine may be busy.
	roundTimeout = 3 * time.Minute
	// The power is cut after between minRequests and twice as many acknowledgements, plus a random time of up to cutWindow.
	minRequests, cutWindow = 150, 30 * time.Millisecond
	// afterCut is how long the members outlive their disks. A member that does not wait for its syncs keeps acknowledging
	// requests in that time.
	afterCut = 50 * time.Millisecond
)

var (
	errHashes   = errors.New("the members' hashes differ")
	errFinding  = errors.New("a member was reported as faulty")
	errRollback = errors.New("a disk rollback was reported")
)

// commonFlags make elections quick and snapshots frequent.
var commonFlags = []string{"--heartbeat-interval=30", "--election-timeout=300", "--snapshot-count=100", "--snapshot-catchup-entries=50"}

// A site is a cluster of three members whose disks share a power supply.
type site struct {
	*cluster.Cluster
	disks     *slowdisk.Set
	model     *model
	dv, stock string   // binaries
	dvFlags   []string // all flags of etcd-dv
}

func newSite(t *testing.T, flags ...string) *site {
	t.Helper()
	testenv.Require(t, testenv.SlowDisks()...)
	s := &site{
		model: newModel(), dvFlags: slices.Concat(commonFlags, flags),
		dv: binary(t, *dvBinary, cluster.EtcdDV), stock: binary(t, *stockBinary, cluster.Etcd),
	}
	dir := t.TempDir()
	var err error
	s.disks, err = slowdisk.New(slowdisk.Model{Kind: slowdisk.Block, Delay: writeDelay})
	must(t, err)
	t.Cleanup(func() {
		// Members that wait for a disk without power could not be killed otherwise.
		if s.Cluster != nil {
			if err := s.reboot(context.Background()); err != nil {
				t.Error(err)
			}
			s.saveLogs(t)
			s.Close()
		}
		must(t, s.disks.Close())
	})
	s.Cluster, err = cluster.New(t.Context(), cluster.Config{Binary: s.dv, Dir: dir, Args: s.dvFlags, Placement: s.disks.Place(nil)})
	must(t, err)
	return s
}

func binary(t *testing.T, path string, p cluster.Program) string {
	t.Helper()
	if path == "" {
		var err error
		path, err = cluster.Build(t.Context(), p)
		must(t, err)
	}
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// saveLogs copies the members' logs to where the flag -artifacts of go test keeps them.
func (s *site) saveLogs(t *testing.T) {
	for _, m := range s.Members() {
		text, err := os.ReadFile(m.LogPath())
		if err = errors.Join(err, os.WriteFile(filepath.Join(t.ArtifactDir(), m.Name+".log"), text, 0o644)); err != nil {
			t.Error(err)
		}
	}
}

// A round is one power cut under load, followed by a restart and a check.
type round struct {
	// slow is the number of slow disks. The first is the leader's. If there are two, their members restart first, so
	// that a write is lost if it was acknowledged when only the third member had stored it.
	slow int
	// segment puts the cut close to the moment at which the members begin a new WAL segment.
	segment bool
	// stock restarts the members with stock etcd, and then again with etcd-dv.
	stock bool
}

func (s *site) run(ctx context.Context, r round) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	leader, err := s.Leader(ctx)
	if err != nil {
		return err
	}
	order := s.Members()
	shuffle(order)
	i := slices.Index(order, leader)
	order[0], order[i] = order[i], order[0]
	for i, m := range s.Members() {
		if slices.Contains(order[:r.slow], m) {
			s.disks.Disk(i).SetDelay(slowFactor * writeDelay)
		}
	}
	if err := errors.Join(s.cutUnderLoad(ctx, leader, r.segment), s.reboot(ctx)); err != nil {
		return err
	}
	if r.slow < 2 {
		shuffle(order)
	}
	if r.stock {
		if err := s.restart(ctx, s.stock, commonFlags, order); err != nil {
			return fmt.Errorf("with stock etcd: %w", err)
		}
		for _, m := range order {
			m.Kill()
		}
	}
	return s.restart(ctx, s.dv, s.dvFlags, order)
}

func shuffle(members []*cluster.Member) {
	rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
}

// cutUnderLoad writes through all members and cuts the power at a random instant.
func (s *site) cutUnderLoad(ctx context.Context, leader *cluster.Member, segment bool) error {
	clients := map[*cluster.Member]*clientv3.Client{}
	for _, m := range s.Members() {
		cli, err := m.Client()
		if err != nil {
			return err
		}
		defer cli.Close()
		clients[m] = cli
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	enough, revision := s.model.acknowledged()+minRequests+rand.N(minRequests), s.model.revision
	for i, m := range s.Members() {
		cli := clients[m]
		for j := range writersPerMember {
			wg.Go(func() { repeat(ctx, newWriter(i*writersPerMember+j, s.model, cli).change) })
		}
		if m == leader && revision > 0 {
			// The compaction only keeps the database small, so its outcome does not matter.
			wg.Go(func() { _, _ = cli.Compact(ctx, revision) })
		}
		if segment {
			wg.Go(func() { repeat(ctx, func(ctx context.Context) bool { return pad(ctx, cli) }) })
		}
	}
	first := s.lastSegment()
	for segment && s.lastSegment() == first || !segment && s.model.acknowledged() < enough {
		if err := errors.Join(context.Cause(ctx), s.checkRunning()); err != nil {
			return fmt.Errorf("apply load: %w", err)
		}
		pause(ctx, retryEvery)
	}
	pause(ctx, rand.N(cutWindow))
	if err := s.disks.CutPower(); err != nil {
		return err
	}
	pause(ctx, afterCut)
	return s.checkRunning()
}

// lastSegment returns the names of the members' newest WAL segments.
func (s *site) lastSegment() (names string) {
	for _, m := range s.Members() {
		if all, _ := filepath.Glob(filepath.Join(m.DataDir(), "member", "wal", "*.wal")); len(all) > 0 {
			names += slices.Max(all) + "\n"
		}
	}
	return names
}

func (s *site) checkRunning() error {
	for _, m := range s.Members() {
		if m.Pid() == 0 {
			return fmt.Errorf("member %s has exited:\n%s", m.Name, m.LogTail())
		}
	}
	return nil
}

// syncDisks stores all that the members have written so far.
func (s *site) syncDisks() error {
	for _, m := range s.Members() {
		dir, err := os.Open(m.DataDir())
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()); err != nil {
			return err
		}
	}
	return nil
}

// reboot kills the members and brings back healthy disks with what they had stored.
func (s *site) reboot(ctx context.Context) error {
	var pids []int
	for _, m := range s.Members() {
		pids = append(pids, m.Pid())
	}
	if err := s.disks.Reboot(ctx, pids...); err != nil {
		return err
	}
	for i, m := range s.Members() {
		m.Kill() // The process has exited, but may not have been reaped.
		s.disks.Disk(i).SetDelay(writeDelay)
	}
	return nil
}

// restart starts the members and checks their data. Any majority must have every acknowledged write, so the last member
// starts only when the others have elected a leader.
func (s *site) restart(ctx context.Context, binary string, flags []string, order []*cluster.Member) error {
	s.SetArgs(flags)
	for _, group := range [][]*cluster.Member{order[:2], order[2:]} {
		errs := make([]error, len(group))
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		for i, m := range group {
			m.SetBinary(binary)
			wg.Go(func() {
				if errs[i] = m.Restart(ctx); errs[i] != nil {
					cancel()
				}
			})
		}
		wg.Wait()
		cancel()
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	return errors.Join(s.checkData(ctx), s.checkHashes(ctx), s.checkNoRollback(), s.checkNoFindings())
}

// each calls f with a client of each member in turn, until it returns an error.
func (s *site) each(f func(*cluster.Member, *clientv3.Client) error) error {
	for _, m := range s.Members() {
		cli, err := m.Client()
		if err != nil {
			return err
		}
		err = f(m, cli)
		if cli.Close(); err != nil {
			return fmt.Errorf("member %s: %w", m.Name, err)
		}
	}
	return nil
}

func (s *site) checkData(ctx context.Context) error {
	return s.each(func(_ *cluster.Member, cli *clientv3.Client) error {
		got, revision, err := read(ctx, cli)
		if err != nil {
			return err
		}
		return s.model.settle(got, revision)
	})
}

// checkHashes compares the hashes of the idle members' keys, including their history.
func (s *site) checkHashes(ctx context.Context) error {
	var hashes []string
	err := s.each(func(m *cluster.Member, cli *clientv3.Client) error {
		// The hash is local, so the member must first apply all that is committed.
		if err := m.WaitReady(ctx); err != nil {
			return err
		}
		h, err := cli.HashKV(ctx, m.ClientURL, 0)
		if err == nil {
			hashes = append(hashes, fmt.Sprintf("%08x of revisions %d to %d", h.Hash, h.CompactRevision, h.HashRevision))
		}
		return err
	})
	if err == nil && len(slices.Compact(slices.Clone(hashes))) > 1 {
		return fmt.Errorf("%w: %q", errHashes, hashes)
	}
	return err
}

// checkNoFindings fails if a member has ever been reported, for example as unfit.
func (s *site) checkNoFindings() error {
	for _, m := range s.Members() {
		text, err := os.ReadFile(m.LogPath())
		if err != nil {
			return err
		}
		if findings := cluster.Findings(text); len(findings) > 0 {
			return fmt.Errorf("%w by %s: %s", errFinding, m.Name, findings[0])
		}
	}
	return nil
}

// checkNoRollback searches the logs, which unlike the metrics outlast a process.
func (s *site) checkNoRollback() error {
	for _, m := range s.Members() {
		text, err := os.ReadFile(m.LogPath())
		if err != nil {
			return err
		}
		for line := range bytes.Lines(text) {
			// A member that starts slowly says that it is still checking, which reports nothing.
			stillChecking := bytes.Contains(line, []byte("still checking whether its disk was rolled back"))
			if bytes.Contains(line, []byte("was rolled back")) && !stillChecking {
				return fmt.Errorf("%w by %s: %s", errRollback, m.Name, line)
			}
		}
	}
	return nil
}

//go:build e2e

package etcddv

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// startWithWALDisks starts a cluster whose members each have a disk for their WAL.
func startWithWALDisks(t *testing.T) (c *testCluster, disks []*fault.MemoryDisk) {
	testenv.Require(t, testenv.Disks()...)

	place := func(_ int, dir string) (cluster.Placement, error) {
		wal := filepath.Join(dir, "volume")
		disk, err := fault.NewMemoryDisk(wal)
		if err == nil {
			disks = append(disks, disk)
			t.Cleanup(func() { disk.Close() })
		}
		return cluster.Placement{Args: []string{"--wal-dir=" + filepath.Join(wal, "wal")}}, err
	}
	c = startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Dir: t.TempDir(), Placement: place})
	return c, disks
}

// awaitRefusal waits until --ok-to-stop says no for m, with a reason that matches the pattern.
func (c *testCluster) awaitRefusal(m *cluster.Member, pattern string) {
	c.t.Helper()
	c.awaitStatus(m, 1, "\nnot ok to stop "+m.Name+": [^\n]*"+pattern+"[^\n]*\n$", "--ok-to-stop="+m.Name)
}

func TestNoVoterIsOKToStopWhileOneLacksSpaceOrInodes(t *testing.T) {
	c, disks := startWithWALDisks(t)
	full, other := c.Members()[0], c.Members()[1]

	for lack, fill := range map[string]func() error{"free space": disks[0].Fill, "free inodes": disks[0].UseUpInodes} {
		c.check(fill())
		c.awaitStatus(other, 3, "^degraded: tolerates no further failure.*"+full.Name+" is out of disk space")
		c.awaitRefusal(full, lack)
		c.awaitRefusal(other, full.Name+" does not count")

		c.check(disks[0].Free())
		c.awaitStatus(other, 0, "^ok to stop", "--ok-to-stop="+full.Name)
	}
}

func TestMembersThatHaveLostTheirNextSegmentAreRestartedInTurn(t *testing.T) {
	c, disks := startWithWALDisks(t)
	first, second, sound := c.Members()[0], c.Members()[1], c.Members()[2]

	for i, m := range []*cluster.Member{first, second} {
		m.Stop()
		c.check(disks[i].Fill())
		c.check(m.Restart(t.Context()))
		c.awaitStatus(sound, 3, m.Name+" is out of disk space[^\n]*\n[^\n]*Once there is space, restart it")
		c.check(disks[i].Free())
	}

	c.awaitStatus(sound, 3, first.Name+" needs a restart.*"+second.Name+" needs a restart")
	c.awaitRefusal(sound, "restart it first")

	c.awaitStatus(sound, 0, "^ok to stop.*needs "+second.Name+", which must be restarted too", "--ok-to-stop="+first.Name)
	first.Stop()
	c.check(first.Restart(t.Context()))
	c.awaitStatus(sound, 0, "^ok to stop[^\n]*\n$", "--ok-to-stop="+second.Name)
	second.Stop()
	c.check(second.Restart(t.Context()))
	c.awaitStatus(sound, 0, "^healthy: tolerates 1 further failure")
}

func TestDownloadThatHoldsUpDefragmentationIsNamedWithItsClient(t *testing.T) {
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), TLS: true})
	m := c.Members()[0]
	cli := c.client(m)

	endDownload, err := fault.StallDownload(t.Context(), m)
	c.check(err)
	defer endDownload()

	defragmented := make(chan error, 1)
	go func() { defragmented <- errorOf(cli.Defragment(t.Context(), m.ClientURL)) }()

	const client = `127\.0\.0\.1:\d+ \(certificate "localhost"\)`
	c.awaitStatus(c.Members()[1], 3, m.Name+": defragmenting: it waits for the download of a snapshot by "+client)
	if !strings.Contains(c.log(m), "the defragmentation cannot finish before a client has downloaded its snapshot") {
		t.Error("the member has not logged the download")
	}

	endDownload()
	c.check(<-defragmented)
	c.awaitStatus(m, 0, "^healthy")
}

func TestCertificateIsReportedUntilItIsRenewedOnDisk(t *testing.T) {
	const day = 24 * time.Hour
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, TLS: true})
	m := c.Members()[0]
	now := time.Now()

	c.check(m.ReissueCertificate(now.Add(-365*day), now.Add(20*day+time.Hour)))
	c.awaitStatus(m, 0, "^healthy.*a certificate of "+m.Name+` expires soon: "CN=localhost" in \S+ expires in 20 days\n`)

	c.check(m.ReissueCertificate(now.Add(-day), now.Add(365*day)))
	c.awaitStatus(m, 0, "^healthy.*Features: [^\n]*\n$")
}

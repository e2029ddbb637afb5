package replica

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/base/format"
)

// The samples in testdata must never change. Each was written by member 1 of cluster 4096, which was then killed.
//
//   - In format1, the member has committed ten commands, been restarted, added the learner 2, and committed two more.
//     The crash has torn the write of another one.
//   - In format1-blocks, it has committed longCommand(0), "001", longCommand(2) and "003". Its snapshot has the first.
//   - format2/memory and format2/durable are like format1, without the torn write. format2/backup is a backup of the
//     former. format2/position is the position of the latter's DurableMachine after eleven commands.

// sampleCommands returns the first n commands of the samples other than format1-blocks.
func sampleCommands(n int) (commands []string) {
	for i := range n {
		commands = append(commands, fmt.Sprintf("%03d", i))
	}
	return commands
}

// longCommand returns a command that spans three blocks, whose contents all differ.
func longCommand(n int) string {
	var b strings.Builder
	for part := range 70 {
		b.WriteString(strings.Repeat(fmt.Sprintf("%d:%02d ", n, part), 200))
	}
	return b.String()
}

func readSample(t *testing.T, name string) []byte {
	content, err := os.ReadFile(filepath.Join("testdata", name))
	must(t, err)
	return content
}

// withSample returns the settings for a copy of a sample.
func (c *cluster) withSample(name string) Config {
	c.template.Network.ClusterID = 4096
	c.loseDirectory(1)
	cfg := c.config(1)
	cfg.Disk = nil
	must(c, os.CopyFS(cfg.Dir, os.DirFS(filepath.Join("testdata", name))))
	return cfg
}

func TestDirectoryOfFormat1StaysReadable(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		cfg := c.withSample("format1")
		term, index, err := LogEnd(cfg)
		if term != 3 || index != 17 || err != nil {
			c.Errorf("LogEnd() = %d, %d, %v, want 3, 17", term, index, err)
		}

		must(c, c.open(cfg, new(list)))
		c.want = sampleCommands(12)
		c.check(1)
		c.checkMembers(1, "[1] [2]")
		c.put(1, 1)
	})
}

func TestRecordsOfFormat1ThatSpanBlocksStayReadable(t *testing.T) {
	withBothMachines(t, 1, func(c *cluster) {
		c.template.SnapshotAfter = 0
		cfg := c.withSample("format1-blocks")
		c.want = []string{longCommand(0), "001", longCommand(2), "003"}

		// The second start finds both formats in the log.
		for range 2 {
			must(c, c.open(cfg, c.newList(1)))
			c.check(1)
			c.put(1, 1)
			must(c, c.members[1].Close())
		}
	})
}

func TestDirectoryOfFormat2StaysReadable(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		must(c, c.open(c.withSample("format2/memory"), new(list)))
		c.want = sampleCommands(12)
		c.check(1)
		c.checkMembers(1, "[1] [2]")
		c.put(1, 1)
	})
}

func TestDurableMachineOfFormat2ContinuesFromItsPosition(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		l := &list{disk: &listDisk{commands: sampleCommands(11), position: readSample(c.T, "format2/position")}}
		must(c, c.open(c.withSample("format2/durable"), l))
		c.want = sampleCommands(12)
		c.check(1)
		c.checkMembers(1, "[1] [2]")

		if l.restores > 0 || !slices.Equal(l.indexes, []uint64{16}) {
			c.Errorf("the machine has restored %d times and applied the indexes %d, want only the index 16", l.restores, l.indexes)
		}
		c.put(1, 1)
	})
}

func TestBackupOfFormat2StaysReadable(t *testing.T) {
	withBothMachines(t, 0, func(c *cluster) {
		cfg := c.config(1)
		var err error
		cfg.Network.ClusterID, err = Restore(cfg, bytes.NewReader(readSample(c.T, "format2/backup")), Floor{})
		must(c, err)

		must(c, c.open(cfg, c.newList(1)))
		c.want = sampleCommands(12)
		c.check(1)
		c.checkMembers(1, "[1] []")
		c.put(1, 1)
	})
}

func TestDirectoryOfLaterFormatIsRefusedAndLeftUnchanged(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		cfg := c.withSample("format1")
		must(c, os.WriteFile(filepath.Join(cfg.Dir, "dv-replica"), []byte(`{"version":3,"mark":"new"}`), 0o600))
		before := readDirectory(c.T, cfg.Dir)

		wantError(c.T, c.open(cfg, new(list)), format.ErrLater, false)
		_, err := Recover(cfg, new(list))
		wantError(c.T, err, format.ErrLater, false)
		if after := readDirectory(c.T, cfg.Dir).with("dv-lock", nil); !maps.EqualFunc(before, after, bytes.Equal) {
			c.Error("the directory has changed")
		}
	})
}

func TestCommandOfLaterFormatStopsReplica(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.start(1)
		m := c.members[1]
		must(c, m.node.Propose(c.Context(), []byte("\x02 in a later format")))
		time.Sleep(time.Second)
		wantRefusal(c.T, m.Err(), "unknown format")
	})
}

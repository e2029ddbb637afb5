package replica

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/base/format"
)

// withSample returns the settings for a copy of a sample. Its member 1 of cluster 4096 has committed ten commands,
// been restarted, added the learner 2, and committed two more. A crash has then torn the write of another one.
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
		for i := range 12 {
			c.want = append(c.want, fmt.Sprintf("%03d", i))
		}
		c.check(1)
		c.checkMembers(1, "[1] [2]")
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

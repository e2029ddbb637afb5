package replica

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const blockSize = 32 << 10

// putLong commits a command of several blocks, which all differ.
func (c *cluster) putLong(id fabric.MemberID) {
	c.Helper()
	command := longText()
	_, err := c.members[id].Propose(c.Context(), []byte(command))
	must(c, err)
	c.want = append(c.want, command)
}

func longText() string {
	var text strings.Builder
	for i := 0; text.Len() < 5*blockSize; i++ {
		fmt.Fprint(&text, i, " ")
	}
	return text.String()
}

// misplacedBlocks returns versions of a file in which each chunk still matches its own checksum.
func misplacedBlocks(b []byte) map[string][]byte {
	first, second, third, rest := b[:blockSize], b[blockSize:2*blockSize], b[2*blockSize:3*blockSize], b[3*blockSize:]
	return map[string][]byte{
		"swapped":  slices.Concat(first, third, second, rest),
		"missing":  slices.Concat(first, third, rest),
		"repeated": slices.Concat(first, second, second, third, rest),
		"replaced": slices.Concat(first, second, second, rest),
	}
}

func (c *cluster) readFile(id fabric.MemberID, name string) []byte {
	f, err := c.disks[id].Open(name)
	must(c, err)
	defer f.Close()
	content, err := io.ReadAll(f)
	must(c, err)
	return content
}

func (c *cluster) replaceFile(id fabric.MemberID, name string, content []byte) {
	must(c, c.disks[id].Remove(name))
	f, err := c.disks[id].Create(name)
	must(c, err)
	defer f.Close()
	_, err = f.WriteAt(content, 0)
	must(c, err)
}

func TestMisplacedBlockIsRefusedBeforeStateMachineSeesIt(t *testing.T) {
	for prefix, snapshotAfter := range map[string]int64{snapshotPrefix: testSnapshotAfter, segmentPrefix: 0} {
		inCluster(t, 1, func(c *cluster) {
			c.template.SnapshotAfter = snapshotAfter
			c.start(1)
			c.putLong(1)
			names := c.files(1, prefix)
			name := slices.Max(names)
			must(c, c.members[1].Close())

			intact := c.readFile(1, name)
			for change, content := range misplacedBlocks(intact) {
				c.replaceFile(1, name, content)
				err := c.open(c.config(1), &list{before: func(method string) error {
					c.Errorf("with a block of %s %s, %s was called", name, change, method)
					return nil
				}})
				wantError(c.T, err, ErrDamaged, false)
			}

			c.replaceFile(1, name, intact)
			c.start(1)
			c.check(1)
		})
	}
}

func TestLeaderReplacesDamagedSnapshotInsteadOfSendingIt(t *testing.T) {
	for _, change := range []string{"swapped", "missing"} {
		inCluster(t, 3, func(c *cluster) {
			logged := c.record()
			leader, follower := c.leaveBehind()
			c.putLong(leader)
			name := c.files(leader, snapshotPrefix)[0]
			c.replaceFile(leader, name, misplacedBlocks(c.readFile(leader, name))[change])

			c.start(follower)
			c.check(follower)
			if n := c.members[follower].list.restores; n != 1 || logged.count("a snapshot is unreadable") != 1 {
				c.Errorf("the follower has restored %d snapshots, and the log is:\n%s", n, &logged.text)
			}

			c.cutPower(leader)
			c.start(leader)
			c.check(leader)
		})
	}
}

func TestDamagedSnapshotIsReplacedAlthoughSaveFailsOnce(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.record()
		var armed atomic.Bool
		c.before = failOnce(&armed, 1, "write", func() error { return errBroken })
		c.start(1)
		c.putLong(1)
		name := c.files(1, snapshotPrefix)[0]
		c.replaceFile(1, name, misplacedBlocks(c.readFile(1, name))["swapped"])

		armed.Store(true)
		wantError(c.T, c.members[1].Backup(c.Context(), io.Discard), ErrDamaged, false)
		time.Sleep(2 * minSaveDelay)
		must(c, c.members[1].Close())
		c.start(1)
		c.check(1)
	})
}

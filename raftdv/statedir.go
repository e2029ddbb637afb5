package raftdv

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/transport/datadir"
)

// membersFile is a file that a Node keeps in Config.Dir, besides changesFile and those of the transport.
const membersFile = "dv-members"

// membersVersion is the format of membersFile. Only later formats state their version.
const membersVersion = 1

const (
	// maxConfigs limits the remembered configurations. An older snapshot has an unknown epoch.
	maxConfigs = 256
	// maxRemoved limits the remembered IDs of removed members.
	maxRemoved = 1024
)

// A stateDir is a locked Config.Dir. Its exported fields are the contents of membersFile: what the
// member has learned from committed configuration changes and must know after they are compacted.
type stateDir struct {
	ClusterID uint64            `json:"cluster_id"`
	Member    uint64            `json:"member"`
	URLs      map[uint64]string `json:"urls"`
	Removed   []uint64          `json:"removed"` // oldest first; includes IDs that were added again
	Configs   []configRecord    `json:"configs"` // sorted by index

	file  string
	saved []byte
	lock  *fileutil.LockedFile // nil after close
}

// A configRecord describes the configuration from Index up to the next record.
type configRecord struct {
	Index    uint64   `json:"index"`
	Epoch    uint64   `json:"epoch"`
	Voters   []uint64 `json:"voters"`
	Outgoing []uint64 `json:"outgoing,omitempty"`
}

// matches reports whether conf has the voters of r. Learners are ignored.
func (r configRecord) matches(conf *raftpb.ConfState) bool {
	return slices.Equal(r.Voters, sorted(conf.GetVoters())) &&
		slices.Equal(r.Outgoing, sorted(conf.GetVotersOutgoing()))
}

func sorted(ids []uint64) []uint64 { return slices.Sorted(slices.Values(ids)) }

// openStateDir creates or reads dir, and locks it.
func openStateDir(dir string, clusterID, member uint64) (*stateDir, error) {
	lock, err := datadir.Lock(dir)
	if err != nil {
		return nil, err
	}

	// The file overwrites the two IDs. They remain if the directory is new.
	d := &stateDir{
		ClusterID: clusterID,
		Member:    member,
		file:      filepath.Join(dir, membersFile),
		lock:      lock,
	}
	d.saved, err = os.ReadFile(d.file)
	if err == nil {
		err = format.CheckJSON(d.saved, membersVersion)
	}
	if err == nil {
		err = json.Unmarshal(d.saved, d)
	}

	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		d.close()
		return nil, fmt.Errorf("read %s: %w", d.file, err)
	case d.ClusterID != clusterID && d.Member == member:
		d.close()
		return nil, fmt.Errorf("Config.Dir %s belongs to member %v of cluster %d, not of cluster %d: correct the ClusterID",
			dir, fabric.MemberID(member), d.ClusterID, clusterID)
	case d.Member != member:
		d.close()
		return nil, fmt.Errorf("Config.Dir %s belongs to member %v of cluster %d, not to member %v of cluster %d: "+
			"give each member its own directory",
			dir, fabric.MemberID(d.Member), d.ClusterID, fabric.MemberID(member), clusterID)
	}

	if d.URLs == nil {
		d.URLs = map[uint64]string{}
	}
	return d, nil
}

func (d *stateDir) close() {
	d.lock.Close()
	d.lock = nil
}

// save writes membersFile if it has changed and the directory is still locked.
func (d *stateDir) save() error {
	b, err := json.Marshal(d)
	if err != nil {
		return fmt.Errorf("raftdv: save the membership: %w", err)
	}

	// Once the directory is unlocked, it may belong to the member's next incarnation.
	if d.lock != nil && !bytes.Equal(b, d.saved) {
		if err := durable.Write(d.file, b); err != nil {
			return fmt.Errorf("raftdv: save the membership: %w", err)
		}
	}
	d.saved = b
	return nil
}

func (d *stateDir) wasRemoved(id uint64) bool { return slices.Contains(d.Removed, id) }

// remove records the removal of id. Its URL is kept, because a change that adds it again may have none.
// members lists the IDs whose URLs are in use.
func (d *stateDir) remove(id uint64, members []uint64) {
	if d.wasRemoved(id) {
		return
	}

	d.Removed = append(d.Removed, id)
	if len(d.Removed) > maxRemoved {
		if oldest := d.Removed[0]; !slices.Contains(members, oldest) {
			delete(d.URLs, oldest)
		}
		d.Removed = d.Removed[1:]
	}
}

// upTo returns the number of records whose index is at most index.
func (d *stateDir) upTo(index uint64) int {
	n, _ := slices.BinarySearchFunc(d.Configs, index+1, func(r configRecord, i uint64) int {
		return cmp.Compare(r.Index, i)
	})
	return n
}

// record records that conf, with the given epoch, is in effect at index.
func (d *stateDir) record(index, epoch uint64, conf *raftpb.ConfState) {
	r := configRecord{
		Index:    index,
		Epoch:    epoch,
		Voters:   sorted(conf.GetVoters()),
		Outgoing: sorted(conf.GetVotersOutgoing()),
	}

	// Records do not arrive in order, because raft replays old changes after a restart.
	if n := d.upTo(index); n > 0 && d.Configs[n-1].Index == index {
		d.Configs[n-1] = r
	} else {
		d.Configs = slices.Insert(d.Configs, n, r)
	}

	if excess := len(d.Configs) - maxConfigs; excess > 0 {
		d.Configs = d.Configs[excess:]
	}
}

// epochAt returns the epoch of conf, the configuration at index, or 0 if it is unknown.
func (d *stateDir) epochAt(index uint64, conf *raftpb.ConfState) uint64 {
	if n := d.upTo(index); n > 0 && d.Configs[n-1].matches(conf) {
		return d.Configs[n-1].Epoch
	}
	return 0
}

// isOutdated reports whether conf is known to have been replaced at or before index.
func (d *stateDir) isOutdated(index uint64, conf *raftpb.ConfState) bool {
	current := max(d.upTo(index)-1, 0)
	matches := func(r configRecord) bool { return r.matches(conf) }

	// A cluster can return to an earlier set of voters, so an old match alone proves nothing.
	matchesOld := slices.ContainsFunc(d.Configs[:current], matches)
	matchesSince := slices.ContainsFunc(d.Configs[current:], matches)
	return matchesOld && !matchesSince
}

package recovery

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// An identity says whose WAL it is.
type identity struct{ cluster, member types.ID }

func decodeIdentity(metadata []byte) (identity, error) {
	var m pb.Metadata
	err := proto.Unmarshal(metadata, &m)
	return identity{cluster: types.ID(m.GetClusterID()), member: types.ID(m.GetNodeID())}, err
}

// A raftLog is what a starting member would read from its WAL.
type raftLog struct {
	identity
	snapshot *walpb.Snapshot
	entries  []*raftpb.Entry // that follow the snapshot
	commit   uint64
}

func readLog(server hooks.Offline, dir string) (*raftLog, error) {
	snapshots, err := wal.ValidSnapshotEntries(silent, dir)
	if err != nil {
		return nil, err
	}
	if len(snapshots) == 0 {
		return nil, errors.New("it has no record of a snapshot")
	}

	l := &raftLog{snapshot: snapshots[len(snapshots)-1]}
	metadata, state, entries, err := server.ReadWAL(silent, dir, l.snapshot)
	if err != nil {
		return nil, err
	}

	l.entries = entries
	l.commit = hooks.StartCommit(entries, state.GetCommit())
	l.identity, err = decodeIdentity(metadata)
	return l, err
}

// kept returns the entries that db lacks and a forced start would keep, and the position of the last kept one.
func (l *raftLog) kept(db *summary) (lacking []*raftpb.Entry, term, index uint64) {
	start := hooks.Start{
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: l.snapshot.Index, Term: l.snapshot.Term}},
		Log:      l.entries,
		Commit:   l.commit,
		Database: db,
	}
	term, index = start.LastKept()

	lacking = slices.DeleteFunc(slices.Clone(l.entries), func(e *raftpb.Entry) bool {
		return e.GetIndex() <= db.index || e.GetIndex() > index
	})
	return lacking, term, index
}

// readLastSegment returns a WAL's identity, and an index that its log does not exceed. It reads only the given file,
// which must be the WAL's last, and stops at damage.
func readLastSegment(path string) (id identity, last uint64, err error) {
	// The name ends with the index that followed the log when the file was created.
	var sequence uint64
	if _, err := fmt.Sscanf(filepath.Base(path), "%x-%x.wal", &sequence, &last); err != nil {
		return id, 0, fmt.Errorf("%s is not named like a file of a WAL: %w", path, err)
	}

	file, err := os.Open(path)
	if err != nil {
		return id, last, err
	}
	defer file.Close()

	decoder := wal.NewDecoder(fileutil.NewFileReader(file))
	for record := new(walpb.Record); err == nil && decoder.Decode(record) == nil; {
		switch record.GetType() {
		case wal.CrcType:
			decoder.UpdateCRC(record.GetCrc())
		case wal.MetadataType:
			id, err = decodeIdentity(record.Data)
		case wal.EntryType:
			last = max(last, wal.MustUnmarshalEntry(record.Data).GetIndex())
		case wal.StateType:
			last = max(last, wal.MustUnmarshalState(record.Data).GetCommit())
		}
	}
	return id, last, err
}

package replica

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
)

// Config.Dir contains:
//
//	dv-replica   a label, in JSON
//	log-N        a segment of the log, which begins with record N
//	snapshot-ID  a snapshot
//	node-CLUSTER the files of the Node
//
// Segments and snapshots are sequences of records, as package record writes them. Its checksums cover at most 32 KiB
// each, so both also have an XXH64 of the whole. Integers are little-endian.
//
// A record of the log is a recordHeader, a raftpb.Message that has only Entries, and the XXH64 of the two.
//
// A snapshot has three records. The first is snapshotMagic, the format's version, a byte that is 1 if the snapshot has
// a state, and a raftpb.SnapshotMetadata. The second is what the state machine has written, and the third is the XXH64
// of the other two. A backup is such a file. A snapshot without a state, a checkpoint, only says that a DurableMachine
// has reached its index.
//
// Format 1 lacks each XXH64, and the first record of its snapshots is only the metadata.
const (
	formatVersion = 2
	checksumSize  = 8
	// snapshotMagic begins with a byte that no protocol buffer begins with.
	snapshotMagic = "\x00dv-replica"

	labelFile      = "dv-replica"
	segmentPrefix  = "log-"
	snapshotPrefix = "snapshot-"
)

func segmentName(first uint64) string { return fmt.Sprintf("%s%016x", segmentPrefix, first) }
func snapshotName(id uint64) string   { return fmt.Sprintf("%s%016x", snapshotPrefix, id) }

// numberIn returns the number in the name of a segment or snapshot. It returns false for any other name.
func numberIn(name, prefix string) (uint64, bool) {
	digits, ok := strings.CutPrefix(name, prefix)
	n, err := strconv.ParseUint(digits, 16, 64)
	return n, ok && err == nil && len(digits) == 16
}

// A label is the content of labelFile, which is written before any other file.
type label struct {
	Version uint64 `json:"version"`
	// Mark is a random number that begins each record, and that no client knows.
	Mark uint64 `json:"mark"`
	// Synced is the number of a durable record: the first of the newest segment, or the last of a log that was closed.
	// It reveals that the end of the log is missing.
	Synced uint64 `json:"synced"`
	// Checked is the number of the first record that has an XXH64. It is 0 in format 1.
	Checked uint64 `json:"checked,omitempty"`

	// Machine is a random number in the positions of the directory's DurableMachine, or 0 if it has had none.
	Machine uint64 `json:"machine,omitempty"`
}

func readLabel(dir string) (label, error) {
	content, err := os.ReadFile(filepath.Join(dir, labelFile))
	if err != nil {
		return label{}, err
	}
	if err := format.CheckJSON(content, formatVersion); err != nil {
		return label{}, fmt.Errorf("%s: %w", labelFile, err)
	}

	var l label
	if json.Unmarshal(content, &l) != nil || l.Mark == 0 || (l.Version >= 2) != (l.Checked > 0) {
		return label{}, damaged(labelFile, "is malformed")
	}
	return l, nil
}

func (l label) write(dir string) error {
	content, _ := json.Marshal(l) // Numbers always encode.
	return durable.Write(filepath.Join(dir, labelFile), content)
}

// A recordHeader begins each record of the log.
type recordHeader struct {
	// Stamps lets a reader find the record without following the records before it. The two are equal, because the
	// end of a block may split one.
	Stamps [2]stamp
	State  state
}

// A stamp identifies a record. The records of a log are numbered from 1, through all its segments.
type stamp struct{ Mark, Number uint64 }

// A state is everything that a replica stores apart from entries and snapshots. Each record repeats all of it.
type state struct {
	Cluster, Member    uint64
	Term, Vote, Commit uint64 // raft's HardState
	Snapshot           uint64 // ID of the current snapshot, or 0
	First              uint64 // the records before this one are obsolete
}

// The Data of a normal entry is commandVersion, the ID of the request, and the command.
const (
	commandVersion    = 1
	commandHeaderSize = 1 + 8
)

func encodeCommand(id uint64, command []byte) []byte {
	data := append(make([]byte, 0, commandHeaderSize+len(command)), commandVersion)
	data = binary.LittleEndian.AppendUint64(data, id)
	return append(data, command...)
}

// hasCommand reports whether e has a command. A new leader appends an entry that has none.
func hasCommand(e *raftpb.Entry) bool {
	return e.GetType() == raftpb.EntryNormal && len(e.GetData()) > 0
}

func decodeCommand(e *raftpb.Entry) (id uint64, command []byte, err error) {
	data := e.GetData()
	if len(data) < commandHeaderSize || data[0] != commandVersion {
		return 0, nil, unknownEntry(e)
	}

	// The capacity is cut so that an append in the state machine cannot overwrite the next entry.
	return binary.LittleEndian.Uint64(data[1:]), data[commandHeaderSize:len(data):len(data)], nil
}

func unknownEntry(e *raftpb.Entry) error {
	return fmt.Errorf("entry %d has an unknown format: run the same release of package replica as the other members",
		e.GetIndex())
}

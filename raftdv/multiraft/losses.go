package multiraft

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	core "github.com/raftdv/dv/internal/core/multiraft"
)

const (
	// lossesFile is the file in Config.Dir that lists the replicas which have lost entries. It does not exist
	// until one has.
	lossesFile    = "dv-lost-entries"
	lossesVersion = 1
)

// savedLosses is the content of lossesFile, which is encoded as JSON.
type savedLosses struct {
	Version int                   `json:"version"`
	Groups  map[GroupID]savedLoss `json:"groups"`
}

// A savedLoss is a core.Loss.
type savedLoss struct {
	Index    uint64 `json:"index"`
	Replaced bool   `json:"replaced,omitempty"`
}

// losses remembers the replicas that have stopped with ErrLostEntries. Only the leader that received the lost
// acknowledgements can detect a loss, and it may be gone when the program adds the replica again. It is safe for
// concurrent use.
type losses struct {
	file string

	// saveMu serializes the writes, and guards closed. It is acquired before mu.
	saveMu sync.Mutex
	closed bool

	mu      sync.Mutex // guards the fields below
	groups  map[GroupID]savedLoss
	unsaved bool
}

// load reads the losses that earlier processes have saved in dir.
func (l *losses) load(dir string) error {
	l.file = filepath.Join(dir, lossesFile)
	l.groups = map[GroupID]savedLoss{}

	b, err := os.ReadFile(l.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the list of replicas that have lost entries: %w", err)
	}

	if err := format.CheckJSON(b, lossesVersion); err != nil {
		return fmt.Errorf("%s: %w", l.file, err)
	}

	var saved savedLosses
	err = json.Unmarshal(b, &saved)
	if err != nil || saved.Version != lossesVersion {
		return fmt.Errorf("%s, which lists the replicas that have lost entries, is corrupt: "+
			"replace the replicas that have stopped with ErrLostEntries, and delete the file", l.file)
	}

	maps.Copy(l.groups, saved.Groups)
	return nil
}

// get returns the loss of a group's replica, which is zero if there is none.
func (l *losses) get(id GroupID) core.Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return core.Loss(l.groups[id])
}

// set records a loss in memory, or forgets it if it is zero. It reports whether that has changed anything.
func (l *losses) set(id GroupID, loss core.Loss) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[id] == savedLoss(loss) {
		return false
	}

	if loss.Index == 0 {
		delete(l.groups, id)
	} else {
		l.groups[id] = savedLoss(loss)
	}
	l.unsaved = true
	return true
}

// save makes the changes durable. Those that it fails to write remain for the next call.
func (l *losses) save() error {
	l.saveMu.Lock()
	defer l.saveMu.Unlock()

	l.mu.Lock()
	unsaved := l.unsaved
	saved := savedLosses{Version: lossesVersion, Groups: maps.Clone(l.groups)}
	l.unsaved = false
	l.mu.Unlock()
	if !unsaved || l.closed {
		return nil
	}

	b, err := json.MarshalIndent(saved, "", "\t")
	if err == nil {
		err = durable.Write(l.file, b)
	}
	if err != nil {
		l.mu.Lock()
		l.unsaved = true
		l.mu.Unlock()
	}
	return err
}

// close ends the writes, because the directory is about to be unlocked.
func (l *losses) close() {
	l.saveMu.Lock()
	defer l.saveMu.Unlock()
	l.closed = true
}

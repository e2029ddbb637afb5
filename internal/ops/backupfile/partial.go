package backupfile

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// The name of a partial file has a random part between partialPrefix and one of the suffixes.
const (
	partialPrefix = "raftdv-backup-"
	partialSuffix = ".part"
	// lockedSuffix promises that the writer holds a lock on the file whenever that is not empty.
	lockedSuffix = ".locked" + partialSuffix
)

// abandonedAfter is for how long a partial file must be unchanged to count as abandoned, if no lock shows that. It
// leaves time for the upload to a bucket, which can begin only when the file is closed.
const abandonedAfter = 6 * time.Hour

// A partial is a partial file that this process writes.
type partial struct {
	file *os.File
	lock *os.File // nil without a lock; it outlasts file
}

// createPartial creates a partial file in dir, and removes the abandoned ones.
func createPartial(dir string) (*partial, error) {
	// The locks of a network file system or a bucket may succeed without reaching other machines.
	local := isLocal(dir)

	p, err := openPartial(dir, local)
	if err != nil && local {
		p, err = openPartial(dir, false)
	}
	if err != nil {
		return nil, err
	}

	// The new file has the time of the clock that has stamped the others, which may be a server's.
	if info, err := p.file.Stat(); err == nil {
		removeAbandoned(dir, local, info.ModTime())
	}
	return p, nil
}

func openPartial(dir string, locked bool) (*partial, error) {
	suffix := partialSuffix
	if locked {
		suffix = lockedSuffix
	}
	path := filepath.Join(dir, partialPrefix+rand.Text()+suffix)

	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	p := &partial{file: file}

	if locked {
		p.lock, err = lock(path)
		if err != nil {
			p.remove()
			return nil, err
		}
	}
	return p, nil
}

func (p *partial) unlock() {
	if p.lock != nil {
		p.lock.Close()
	}
}

func (p *partial) remove() {
	p.file.Close()
	_ = os.Remove(p.file.Name())
	p.unlock()
}

// removeAbandoned removes the partial files in dir that nobody writes. It ignores errors, which harm no backup.
func removeAbandoned(dir string, local bool, now time.Time) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		isPartial := strings.HasPrefix(e.Name(), partialPrefix) && strings.HasSuffix(e.Name(), partialSuffix)
		path := filepath.Join(dir, e.Name())
		if isPartial && e.Type().IsRegular() && isAbandoned(path, local, now) {
			_ = os.Remove(path)
		}
	}
}

func isAbandoned(path string, local bool, now time.Time) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}

	if local && strings.HasSuffix(path, lockedSuffix) {
		// The writer of an empty file may be about to lock it.
		held, err := isLocked(path)
		if err == nil && (held || info.Size() > 0) {
			return !held
		}
	}
	return now.Sub(info.ModTime()) > abandonedAfter
}

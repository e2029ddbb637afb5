package backupfile

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/raftdv/dv/internal/ops/dbdiff"
)

// An Entry is a backup whose name was made from its label.
type Entry struct {
	Label
	Path string
}

// List returns the backups in dir whose names were made from their labels, the oldest first.
func List(dir string) (entries []Entry, err error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		if label, ok := parseName(file.Name()); ok {
			entries = append(entries, Entry{Label: label, Path: filepath.Join(dir, file.Name())})
		}
	}

	slices.SortStableFunc(entries, func(a, b Entry) int { return a.Time.Compare(b.Time) })
	return entries, err
}

// Prune removes the backups in dir that the latest one supersedes, and returns an error for each that remains. A sound
// backup leaves keep sound ones, including itself, and a doubtful one leaves two doubtful ones.
//
// A cluster that has lost its data must not displace the backups that have it, so those with another cluster's ID, or
// with a higher revision than the given one, always stay.
func Prune(dir string, latest Label, revision int64, keep int) (errs []error) {
	entries, err := List(dir)
	if err != nil {
		return []error{err}
	}

	for _, e := range Superseded(entries, latest, keep) {
		if err := removeUnlessAhead(e.Path, revision); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// Superseded returns those of a result of [List] that [Prune] removes unless they have a higher revision.
func Superseded(entries []Entry, latest Label, keep int) (older []Entry) {
	for _, e := range entries {
		// Later backups do not count, so two runs cannot remove each other's.
		earlier := e.Time.UnixMilli() < latest.Time.UnixMilli()
		sameSeries := e.Cluster == latest.Cluster && (e.Trust == Sound) == (latest.Trust == Sound)
		if earlier && sameSeries {
			older = append(older, e)
		}
	}
	if latest.Trust == Sound || len(older) == 0 {
		return older[:max(len(older)+1-keep, 0)]
	}

	// Either side may be right, so the last backup of the other side stays, however many follow it.
	stays := len(older) - 1
	for i, e := range older {
		if e.Trust != latest.Trust {
			stays = i
		}
	}
	return slices.Delete(older, stays, stays+1)
}

func removeUnlessAhead(path string, revision int64) error {
	file, err := dbdiff.Describe(path)
	if err != nil {
		return err
	}
	if file.Revision > revision {
		return fmt.Errorf("%s has revision %d, but the cluster only %d: find out whether it has lost its data",
			path, file.Revision, revision)
	}
	return os.Remove(path)
}

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/ops/dbdiff"
)

const nameLayout = "20060102T150405.000Z.db"

func namePrefix(cluster string) string { return "etcd-" + cluster + "-" }

// prune removes the oldest backups with generated names, and returns an error for each that remains. It looks only at
// those from before the latest, so two runs cannot remove each other's. A cluster that has lost its data must not
// displace the backups that have it, so prune also keeps those with another cluster's ID, or with a higher revision.
func prune(dir string, keep int, latest *Result) (errs []error) {
	if keep == 0 {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return []error{err}
	}

	older := slices.DeleteFunc(entries, func(e os.DirEntry) bool {
		rest, ok := strings.CutPrefix(e.Name(), namePrefix(latest.Cluster))
		_, err := time.Parse(nameLayout, rest)
		return !ok || err != nil || e.Name() >= filepath.Base(latest.Path)
	})
	for _, e := range older[:max(len(older)+1-keep, 0)] {
		if err := removeSuperseded(filepath.Join(dir, e.Name()), latest.Revision); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

func removeSuperseded(path string, revision int64) error {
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

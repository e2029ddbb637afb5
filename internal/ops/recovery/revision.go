package recovery

import (
	"fmt"
	"time"
)

const (
	// revisionLimit exceeds every revision that a restore may set. Lua's clients print only 14 digits of a number.
	revisionLimit int64 = 1e14
	// revisionsPerSecond is how fast the revision that is derived from the time grows. It exceeds what a cluster
	// writes on average, and reaches revisionLimit in 2089.
	revisionsPerSecond int64 = 50_000
	// revisionMargin is added to a known revision that is ahead of the time, because other members may have had more.
	revisionMargin int64 = 1e9

	// clockTolerance is how far the clock may be behind the time of a file, which another host may have set.
	clockTolerance = time.Hour
	// maxBuildYears is how many years after the program's source was committed a clock still counts as right.
	maxBuildYears = 10
)

// startOver is the advice that makes this host the first of another restore.
const startOver = "run this command without --revision and --cluster-id, and then those that it prints on all other hosts"

// epoch is the time that stands for revision 0. It must never change.
var epoch = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// A clock is the host's time, with what shows whether that is plausible. The other times are zero if unknown.
type clock struct {
	now time.Time
	// written is when the backup or the old database was last changed.
	written time.Time
	// built is when the program's source was committed.
	built time.Time
}

// revision returns the revision that stands for the time, or an error if the clock is evidently wrong.
func (c clock) revision() (int64, error) {
	revision := c.now.Sub(epoch).Milliseconds() * (revisionsPerSecond / 1000)

	var evidence string
	switch {
	case c.now.Before(epoch):
		evidence = "before this program existed"
	case c.now.Before(c.written.Add(-clockTolerance)):
		evidence = "before the backup or the old data was written (" + formatTime(c.written) + ")"
	case revision >= revisionLimit, !c.built.IsZero() && c.now.After(c.built.AddDate(maxBuildYears, 0, 0)):
		evidence = fmt.Sprintf("over %d years after this program was written", maxBuildYears)
	default:
		return revision, nil
	}
	return 0, fmt.Errorf("this host's clock says %s, which is %s, and the new revision depends on it: set the clock, "+
		"begin at another host, or pass a --revision above all that clients have ever seen", formatTime(c.now), evidence)
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

// chooseRevision returns the revision of a new cluster. known is the highest that the old one is known to have had.
func chooseRevision(known int64, c clock) (int64, error) {
	revision, err := c.revision()
	if err != nil {
		return 0, err
	}

	// A margin in every case would run ahead of the time, which is all that the next restore may know.
	if revision <= known {
		revision = known + revisionMargin
	}
	if revision >= revisionLimit {
		return 0, fmt.Errorf("the old data has revision %d, which leaves no room below %d, the limit of some clients: "+
			"restore it as in docs/operators/recovery.md#with-etcdutl", known, revisionLimit)
	}
	return revision, nil
}

// checkRevision returns an error unless the user's revision exceeds those of the backup and the old data.
func checkRevision(revision, backup, old int64) error {
	switch {
	case revision >= revisionLimit:
		return fmt.Errorf("--revision must be below %d, because some clients cannot handle more digits", revisionLimit)
	case revision <= backup:
		return fmt.Errorf("--revision must exceed %d, the revision of the backup: check that this is the right file", backup)
	case revision <= old:
		return fmt.Errorf("--revision must exceed %d, which this member may have reached, or clients would keep discarded "+
			"data: %s", old, startOver)
	}
	return nil
}

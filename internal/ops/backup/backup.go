package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/survey"
)

// Options says what to save, and where.
type Options struct {
	// Path is the file to write, or a directory in which the file gets a name with the cluster's ID and the time.
	Path string
	// Keep, unless it is 0, is how many of this cluster's backups remain in the directory Path.
	Keep int
	// Survivor selects the member that has applied most, and needs no quorum. The backup may then lack acknowledged writes.
	Survivor bool
	// Progress, unless it is nil, is called for each part of a download.
	Progress func(member string, received, total uint64)
}

// A Result describes a backup that has been saved.
type Result struct {
	Path     string          `json:"path"`
	Cluster  string          `json:"cluster"`
	Member   fabric.MemberID `json:"member"`
	Name     string          `json:"name"`
	Revision int64           `json:"revision"`
	Size     int64           `json:"size"`
	// Warnings names the members that were passed over, and anything else that makes the backup doubtful.
	Warnings []string `json:"warnings,omitempty"`
}

// A job is one call of Save.
type job struct {
	Options
	client  *adminclient.Client
	cluster *survey.Assessment
	// passed says for each member that was ruled out or has failed why it has not given the backup.
	passed []error
}

// Save saves a backup of the cluster at the client's endpoints. If it fails, it has changed no file.
func Save(ctx context.Context, client *adminclient.Client, opts Options) (*Result, error) {
	if info, err := os.Stat(opts.Path); opts.Keep > 0 && (err != nil || !info.IsDir()) {
		return nil, fmt.Errorf("%w: --keep needs a directory, and %s is none: create it", backupfile.ErrInvalidPath, opts.Path)
	}

	// A destination that cannot be written is reported before any member works for it.
	dest, err := backupfile.Create(opts.Path)
	if err != nil {
		return nil, err
	}
	defer dest.Discard()

	began := time.Now()
	collector := survey.NewCollector(client)
	j := &job{Options: opts, client: client, cluster: collector.Ask(ctx)}
	collector.Close()

	result, err := j.downloadFromAny(ctx, dest)
	if ctx.Err() != nil {
		return nil, fmt.Errorf("no backup was saved: %w", ctx.Err())
	}
	if err != nil {
		return nil, err
	}

	if result.Path, err = dest.Publish(backupfile.Label{Cluster: result.Cluster, Time: began}); err != nil {
		return nil, err
	}
	result.Warnings = j.warnings()
	for _, err := range prune(dest.Dir(), opts.Keep, result) {
		result.Warnings = append(result.Warnings, "kept an old backup: "+err.Error())
	}
	return result, nil
}

// downloadFromAny tries the candidates in turn.
func (j *job) downloadFromAny(ctx context.Context, dest *backupfile.File) (*Result, error) {
	candidates, err := j.candidates()
	if err != nil {
		return nil, err
	}

	for _, m := range candidates {
		result, err := j.download(ctx, m, dest)
		if err == nil || wouldRecur(err) || ctx.Err() != nil {
			return result, err
		}
		j.pass(m, err)
	}
	return nil, fmt.Errorf("no member has given a backup:\n%w\n%s", errors.Join(j.passed...), j.advice())
}

// wouldRecur reports whether the next member would fail with err too.
func wouldRecur(err error) bool {
	return errors.Is(err, backupfile.ErrWrite) || errors.Is(err, adminclient.ErrLogin) || errors.Is(err, errNotRoot)
}

func (j *job) pass(m *survey.Member, reason error) {
	j.passed = append(j.passed, fmt.Errorf("%s: %w", m.Label(), reason))
}

const copyAdvice = "start copies of the survivors, as in docs/operators/backup.md#recover-from-a-lost-quorum"

// advice says what to do when all candidates have failed.
func (j *job) advice() string {
	unconfirmed := func(err error) bool { return errors.Is(err, errNoQuorum) }
	switch {
	case j.Survivor:
		return "Another survivor would lack more writes. Try again, or " + copyAdvice + "."
	case slices.ContainsFunc(j.passed, unconfirmed):
		return "Restore the quorum. If a majority of the voters can never return, pass --survivor, " +
			"which saves the running member that lacks the fewest writes."
	}
	return "Run 'raftdv status' for the remedy."
}

func (j *job) warnings() (texts []string) {
	prefix := "passed over "
	if j.Survivor {
		prefix = "could not compare or save "
		texts = append(texts, "no quorum has confirmed this backup, so it may lack acknowledged writes")
	}
	for _, err := range j.passed {
		texts = append(texts, prefix+err.Error())
	}
	if j.Survivor && len(j.passed) > 0 {
		texts = append(texts, "if one of those members still has its data, it may have more: "+copyAdvice)
	}

	for _, a := range j.cluster.Answers() {
		isListed := slices.ContainsFunc(j.cluster.Members, func(m *survey.Member) bool { return m.Endpoint == a.Endpoint })
		if a.Err != nil && !a.Discovered && !isListed {
			texts = append(texts, fmt.Sprintf("%s is not known to belong to the saved cluster: %v", a.Endpoint, a.Err))
		}
	}

	// Even a majority may have the wrong data.
	for _, p := range j.cluster.Problems {
		if p.Severity == survey.Critical {
			texts = append(texts, p.Title+": run 'raftdv status'")
		}
	}
	return texts
}

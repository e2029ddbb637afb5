package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/etcd/space"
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
	// Rediscover looks for the cluster at the members that the latest backup in the directory Path lists, if no endpoint
	// describes it.
	Rediscover bool
	// Progress, unless it is nil, is called often with numbers of bytes, and words such as "from m1".
	Progress func(done, total uint64, what string)

	// measure replaces space.FileSystemOf, unless it is nil.
	measure func(path string) space.FileSystem
}

// A Result describes a backup that has been saved.
type Result struct {
	Path     string          `json:"path"`
	Cluster  string          `json:"cluster"`
	Member   fabric.MemberID `json:"member"`
	Name     string          `json:"name"`
	Revision int64           `json:"revision"`
	Size     int64           `json:"size"`
	// Doubt is empty unless the backup is doubtful. It then says why, and what would settle the doubt.
	Doubt string `json:"doubt,omitempty"`
	// Warnings names the members that were passed over, and anything else that the user should look at.
	Warnings []string `json:"warnings,omitempty"`

	trust backupfile.Trust
}

// A job is one call of Save or Stream.
type job struct {
	Options
	client    *adminclient.Client
	collector *survey.Collector
	cluster   *survey.Assessment

	file    *backupfile.File
	written bool // a download to file has begun
	room    room

	// passed says for each member that was ruled out or has failed why it has not given the backup.
	passed []error
	notes  []string // other warnings
}

// Save saves a backup of the cluster at the client's endpoints. If it fails, it has changed no backup. A doubtful
// backup is no failure, but has another name than opts.Path, and replaces and prunes only doubtful ones.
func Save(ctx context.Context, client *adminclient.Client, opts Options) (*Result, error) {
	var err error
	switch {
	case opts.Keep > 0:
		err = requireDirectory("--keep", opts.Path)
	case opts.Rediscover:
		err = requireDirectory("--rediscover", opts.Path)
	}
	if err != nil {
		return nil, err
	}

	// A destination that cannot be written is reported before any member works for it.
	file, err := backupfile.Create(opts.Path)
	if err != nil {
		return nil, err
	}
	defer file.Discard()

	began := time.Now()
	j := &job{Options: opts, client: client, file: file}
	result, err := j.run(ctx)
	if err != nil {
		return nil, j.explainLackOfRoom(err)
	}

	label := backupfile.Label{Cluster: result.Cluster, Time: began, Trust: result.trust}
	if result.Path, err = file.Publish(label); err != nil {
		return nil, err
	}
	if opts.Keep > 0 {
		for _, err := range backupfile.Prune(file.Dir(), label, result.Revision, opts.Keep) {
			result.Warnings = append(result.Warnings, "kept an old backup: "+err.Error())
		}
	}
	result.Warnings = append(result.Warnings, j.room.warnings()...)
	return result, nil
}

func requireDirectory(feature, path string) error {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return fmt.Errorf("%w: %s needs a directory, and %s is none: create it", backupfile.ErrInvalidPath, feature, path)
	}
	return nil
}

// run leaves a verified backup in the closed file.
func (j *job) run(ctx context.Context) (*Result, error) {
	j.survey(ctx)
	defer j.collector.Close()

	if j.measure == nil {
		j.measure = space.FileSystemOf
	}
	j.room = newRoom(j.file.Dir(), j.cluster.Members, j.measure)

	result, err := j.downloadFromAny(ctx)
	if ctx.Err() != nil {
		return nil, fmt.Errorf("no backup was saved: %w", ctx.Err())
	}
	if err != nil {
		return nil, err
	}

	result.Warnings = j.warnings()
	return result, nil
}

// downloadFromAny tries the candidates in turn.
func (j *job) downloadFromAny(ctx context.Context) (*Result, error) {
	candidates, err := j.candidates()
	if err != nil {
		return nil, err
	}

	for _, m := range candidates {
		result, err := j.download(ctx, m)
		if err == nil || wouldRecur(err) || ctx.Err() != nil {
			return result, err
		}
		j.pass(m, err)
	}
	return nil, fmt.Errorf("no member has given a backup:\n%w\n%s", errors.Join(j.passed...), j.advice())
}

// wouldRecur reports whether the next member would fail with err too.
func wouldRecur(err error) bool {
	return IsOfDestination(err) || errors.Is(err, adminclient.ErrLogin) || errors.Is(err, errNotRoot)
}

// IsOfDestination reports whether an error of [Save] or [Stream] concerns Options.Path.
func IsOfDestination(err error) bool {
	return errors.Is(err, backupfile.ErrInvalidPath) || errors.Is(err, backupfile.ErrWrite) || errors.Is(err, errStarves)
}

// explainLackOfRoom adds to an error of the destination that it holds backups which Options.Keep never removes.
func (j *job) explainLackOfRoom(err error) error {
	if j.Keep == 0 || !IsOfDestination(err) {
		return err
	}

	entries, _ := backupfile.List(j.file.Dir())
	for _, e := range entries {
		if e.Cluster != j.cluster.Cluster {
			return fmt.Errorf("%w\n--keep does not remove the backups with another cluster ID, as from before a restore. "+
				"Delete those that you no longer need, such as %s", err, e.Path)
		}
	}
	return err
}

func (j *job) progress(done, total uint64, what string) {
	if j.Progress != nil {
		j.Progress(done, total, what)
	}
}

func (j *job) pass(m *survey.Member, reason error) {
	j.passed = append(j.passed, fmt.Errorf("%s: %w", m.Label(), reason))
}

const copyAdvice = "stop the survivors and save them with 'etcd-dv save', as in docs/operators/recovery.md#recover-from-a-lost-quorum"

// advice says what to do when all candidates have failed.
func (j *job) advice() string {
	reasons := errors.Join(j.passed...)
	switch {
	case errors.Is(reasons, errNoLogin):
		return "Restore the quorum, which a password needs. If a majority of the voters can never return, " + copyAdvice + "."
	case j.Survivor:
		return "Another survivor would lack more writes. Try again, or " + copyAdvice + "."
	case errors.Is(reasons, errNoQuorum):
		return "Restore the quorum. If a majority of the voters can never return, pass --survivor, " +
			"which saves the running member that lacks the fewest writes."
	}
	return "Run 'raftdv status' for the remedy."
}

func (j *job) warnings() (texts []string) {
	texts = j.notes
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

package jobqueue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/raftdv/dv/raftdv/replica"
)

// These errors are results of commands, and the same at every member.
var (
	ErrEmpty   = errors.New("no job is waiting")
	ErrExpired = errors.New("the claim has expired")
)

// A Job is a piece of work that a worker has claimed. ID and Claim are the indexes of the commands that have added
// and claimed it, so a later claim has a higher number.
type Job struct {
	ID, Claim uint64
	Payload   []byte
}

// A Queue is one member's copy of the queue.
type Queue struct {
	*replica.Replica[result]
	store  *store
	reaper sync.WaitGroup
}

// Open starts a member, whose database is in cfg.Dir. See package durablemap for TLS.
func Open(cfg replica.Config) (*Queue, error) {
	q := &Queue{store: &store{dir: cfg.Dir}}
	err := q.store.open()
	if err != nil {
		return nil, err
	}
	if q.Replica, err = replica.Open(cfg, q.store); err != nil {
		return nil, errors.Join(err, q.store.close())
	}
	q.reaper.Go(q.reap)
	return q, nil
}

// Close stops the member.
func (q *Queue) Close() error {
	err := q.Replica.Close()
	q.reaper.Wait()
	return errors.Join(err, q.store.close())
}

// Put adds a job, and returns its ID.
func (q *Queue) Put(ctx context.Context, payload []byte) (uint64, error) {
	job, err := q.do(ctx, command{Op: "put", Job: Job{Payload: payload}})
	return job.ID, err
}

// Claim returns the oldest waiting job, which waits again unless it is finished in time. Apply must not read the
// clock, so the command carries the deadline.
func (q *Queue) Claim(ctx context.Context, timeout time.Duration) (Job, error) {
	return q.do(ctx, command{Op: "claim", Time: time.Now().Add(timeout)})
}

// Finish removes a job, unless its claim has expired.
func (q *Queue) Finish(ctx context.Context, job Job) error {
	_, err := q.do(ctx, command{Op: "finish", Job: Job{ID: job.ID, Claim: job.Claim}})
	return err
}

func (q *Queue) do(ctx context.Context, c command) (Job, error) {
	r, err := q.Propose(ctx, c.encode())
	return r.job, cmp.Or(err, r.rejection)
}

// reap ends the claims that have expired, whenever this member leads. Only the present leader's clock counts.
func (q *Queue) reap() {
	for {
		leading, term, err := q.Lead(context.Background())
		if err != nil {
			return // The replica has stopped.
		}
		for leading.Err() == nil {
			select {
			case <-leading.Done():
			case now := <-time.After(time.Second):
				_, _ = q.ProposeInTerm(leading, term, command{Op: "reap", Time: now}.encode()) // The next round makes up for it.
			}
		}
	}
}

// SaveBackup writes a backup to a new file.
func (q *Queue) SaveBackup(ctx context.Context, path string) error {
	return writeFile(path, func(file *os.File) error { return q.Backup(ctx, file) })
}

// RestoreBackup prepares an empty cfg.Dir for the first member of a new cluster, and returns that cluster's ID. No new
// job or claim gets a number up to seen, which workers may have from after the backup.
func RestoreBackup(cfg replica.Config, path string, seen uint64) (clusterID uint64, err error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return replica.Restore(cfg, file, replica.Floor{Index: seen})
}

type command struct {
	Op   string
	Job  Job       `json:",omitzero"`
	Time time.Time `json:",omitzero"`
}

func (c command) encode() []byte {
	b, _ := json.Marshal(c) // After an error the command is empty, which Apply rejects.
	return b
}

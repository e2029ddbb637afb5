package doctor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/etcd/zerofill"
)

const (
	// recordBytes is the size of each append, about that of a WAL record with a Kubernetes object.
	recordBytes = 2300
	// diskFileBytes is the size of each temporary file. It holds the records of all turns.
	diskFileBytes = 8 << 20
	// diskTurns is the number of turns for each file. The files alternate, so that a change in the
	// disk's load affects both.
	diskTurns = 4
	// turnTime and turnSyncs each end a turn.
	turnTime  = 500 * time.Millisecond
	turnSyncs = 500
	// noisePercent is the difference between the medians up to which they count as equal.
	noisePercent = 10
)

// SyncLatency summarizes how long it took to append a record and sync it.
type SyncLatency struct {
	Syncs int `json:"syncs"`
	// P50 and P99 are the median and the 99th percentile, in milliseconds.
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
}

// A DiskReport is the result of [MeasureDisk].
type DiskReport struct {
	Directory   string `json:"directory"`
	RecordBytes int    `json:"record_bytes"`
	// Fills reports whether etcd-dv would fill WAL segments in the directory. If not, Reason says
	// why and ZeroFilled is nil.
	Fills  bool   `json:"fills"`
	Reason string `json:"reason,omitempty"`
	// Preallocated is the latency with a file that is only preallocated, as in stock etcd.
	Preallocated SyncLatency  `json:"preallocated"`
	ZeroFilled   *SyncLatency `json:"zero_filled,omitempty"`
}

// MeasureDisk measures the latency of syncs in dir with and without zero-filling. It starts syncs
// for at most four seconds and uses 16 MiB, which it frees before it returns.
func MeasureDisk(ctx context.Context, dir string) (r DiskReport, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return r, fmt.Errorf("%w: name an existing directory on the disk that holds the WAL", err)
	}
	if !info.IsDir() {
		return r, fmt.Errorf("%s is not a directory: name a directory on the disk that holds the WAL", dir)
	}

	var logs [2]*timedLog
	for i := range logs {
		logs[i], err = newTimedLog(dir)
		if err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, logs[i].remove()) }()
	}
	plain := logs[0]
	filled := logs[1]
	measured := logs[:]
	r = DiskReport{Directory: dir, RecordBytes: recordBytes}

	var fillErr error
	w, err := zerofill.NewWriter(filled.file, diskFileBytes, func(err error) { fillErr = err })
	if err != nil {
		// etcd-dv would not fill segments here either, so this is a finding and not a failure.
		r.Reason = err.Error()
		measured = logs[:1]
	} else {
		r.Fills = true
		filled.writer = w
		defer w.Stop()
	}

	for range diskTurns {
		for _, l := range measured {
			if err := l.turn(ctx); err != nil {
				return r, fmt.Errorf("measure syncs in %s: %w", dir, err)
			}
		}
	}

	r.Preallocated = summarize(plain.times)
	if r.Fills {
		// The writer fills in the background, and may set fillErr until it is stopped.
		w.Stop()
		if fillErr != nil {
			return r, fmt.Errorf("fill a file with zeros: %w: check the disk and its free space", fillErr)
		}
		r.ZeroFilled = new(summarize(filled.times))
	}
	return r, nil
}

// A timedLog is a temporary file that is preallocated, written and synced like a WAL segment.
type timedLog struct {
	file   *os.File
	writer io.Writer
	times  []time.Duration
}

func newTimedLog(dir string) (*timedLog, error) {
	// etcd ignores and removes files with this suffix in its WAL directory.
	f, err := os.CreateTemp(dir, "raftdv-doctor-*.tmp")
	if err != nil {
		return nil, fmt.Errorf("cannot write to %s: %w: "+
			"run doctor as the member's user, or name another directory on the same disk", dir, err)
	}

	l := &timedLog{file: f, writer: f}
	err = fileutil.Preallocate(f, diskFileBytes, true)
	if err == nil {
		// Otherwise the first timed sync would pay for the allocation.
		err = fileutil.Fsync(f)
	}
	if err != nil {
		err = fmt.Errorf("preallocate %s: %w: the measurement needs %d MiB of free space",
			f.Name(), err, 2*diskFileBytes>>20)
		return nil, errors.Join(err, l.remove())
	}
	return l, nil
}

func (l *timedLog) remove() error {
	closeErr := l.file.Close()
	return errors.Join(closeErr, os.Remove(l.file.Name()))
}

// turn appends and syncs at least one record, unless ctx is done.
func (l *timedLog) turn(ctx context.Context) error {
	record := bytes.Repeat([]byte{0xa5}, recordBytes)
	var spent time.Duration
	for n := 0; n < turnSyncs && spent < turnTime; n++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		began := time.Now()
		if _, err := l.writer.Write(record); err != nil {
			return err
		}
		if err := fileutil.Fdatasync(l.file); err != nil {
			return err
		}

		took := time.Since(began)
		l.times = append(l.times, took)
		spent += took
	}
	return nil
}

// summarize sorts times, which must not be empty, and returns their percentiles by nearest rank.
func summarize(times []time.Duration) SyncLatency {
	slices.Sort(times)
	percentile := func(p int) float64 {
		rank := (len(times)*p + 99) / 100
		return float64(times[rank-1]) / float64(time.Millisecond)
	}
	return SyncLatency{Syncs: len(times), P50: percentile(50), P99: percentile(99)}
}

// Write prints the latencies as a table, followed by the conclusion.
func (r *DiskReport) Write(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "appending and syncing records of %d bytes in %s\n\n", r.RecordBytes, r.Directory)
	fmt.Fprint(t, "FILE\tSYNCS\tP50\tP99\n")

	row := func(name string, l SyncLatency) {
		fmt.Fprintf(t, "%s\t%d\t%.3f ms\t%.3f ms\n", name, l.Syncs, l.P50, l.P99)
	}
	row("preallocated (stock etcd)", r.Preallocated)
	if r.ZeroFilled != nil {
		row("zero-filled (etcd-dv)", *r.ZeroFilled)
	}

	fmt.Fprintf(t, "\n%s\n", r.conclusion())
	return t.Flush()
}

func (r *DiskReport) conclusion() string {
	if !r.Fills {
		return "etcd-dv would not fill WAL segments here: " + r.Reason + ".\n" +
			"Its syncs take as long as those of stock etcd."
	}

	const fills = "etcd-dv would fill WAL segments here.\n"
	saved := 100 * (r.Preallocated.P50 - r.ZeroFilled.P50) / cmp.Or(r.Preallocated.P50, 1)
	switch {
	case saved > noisePercent:
		return fmt.Sprintf(fills+"That makes the median sync %.0f %% shorter.", saved)
	case saved < -noisePercent:
		return fmt.Sprintf(fills+"That makes the median sync %.0f %% longer. "+
			"If a second run agrees, set --dv-disable=wal-zero-fill.", -saved)
	}
	return fills + "This disk gains nothing measurable from that. --dv-disable=wal-zero-fill saves the additional writes."
}

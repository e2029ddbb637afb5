package jepsen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

// compareTimeout bounds how long digestsOf retries. Retries are needed because the members'
// hashes are comparable only if no compaction happens between their responses. At the end of a
// test, no lease may expire in between either.
const compareTimeout = 15 * time.Second

var errDiverged = errors.New("the members report different revisions")

// digestsOf returns a hash of each member's keys. While clients are writing, all members hash the same recent revision.
// If final is true, each member hashes its own last revision, so that the revisions are compared too.
func digestsOf(ctx context.Context, clients []workload.Client, final bool) (digests []history.Digest, err error) {
	err = retry(ctx, compareTimeout, func(context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, compareTimeout) // Hashing can take longer than workload.Timeout.
		defer cancel()
		revision := int64(math.MaxInt64)
		for _, c := range clients {
			if c.Client == nil {
				return errors.New("cannot compare the members' data: a host has no etcd member")
			}
			resp, err := c.Get(ctx, "nemesis") // A linearizable read waits until the member has caught up.
			if err != nil {
				return fmt.Errorf("read through %s: %w", c.Member, err)
			}
			revision = min(revision, resp.Header.Revision)
		}
		if final {
			revision = 0
		}
		var now []history.Digest
		for _, c := range clients {
			resp, err := c.HashKV(ctx, c.Endpoints()[0], revision)
			if err != nil {
				return fmt.Errorf("hash the keys of %s: %w", c.Member, err)
			}
			now = append(now, history.Digest{
				Member:    c.Member,
				Revision:  resp.HashRevision,
				Compacted: resp.CompactRevision,
				Hash:      resp.Hash,
			})
		}
		digests = now
		if slices.ContainsFunc(now, func(d history.Digest) bool {
			return d.Revision != now[0].Revision || d.Compacted != now[0].Compacted
		}) {
			return errDiverged
		}
		return nil
	})
	if errors.Is(err, errDiverged) {
		// The difference has outlasted all retries, so it is not a race. Return the digests so that
		// the checker reports it.
		return digests, nil
	}
	return digests, err
}

// outliers returns the indexes of the digests that no majority shares.
func outliers(digests []history.Digest) (indexes []int) {
	for i, d := range digests {
		equal := 0
		for _, other := range digests {
			if other.Member = d.Member; other == d {
				equal++
			}
		}
		if equal <= len(digests)/2 {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// checkReplicas verifies that all members had the same data after every fault and at the end of the test.
func checkReplicas(ops []*history.Op) workload.Result {
	c := workload.Result{Checker: "replicas"}
	comparisons, final := 0, false
	for _, op := range history.Filter(ops, func(op *history.Op) bool { return op.Process == history.Nemesis && op.F == opCompare }) {
		if op.Type != history.OK {
			c.MarkUnknown("%s", op)
			continue
		}
		comparisons, final = comparisons+1, final || op.Value.Fault == ""
		if len(outliers(op.Value.Digests)) > 0 {
			c.AddAnomaly("diverged", []*history.Op{op}, "the members have different data after %s: %v",
				cmp.Or(op.Value.Fault, "the test"), op.Value.Digests)
		}
	}
	c.Note = english.Plural(comparisons, "comparison", "") + " of revision and hash"
	if !final {
		c.MarkUnknown("the members were not compared at the end of the test")
	}
	return c
}

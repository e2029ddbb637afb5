package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/etcd/revindex"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

const (
	// indexPollInterval is the delay between requests to a member whose index does not yet reach
	// the requested time. --command-timeout bounds the wait.
	indexPollInterval = revindex.SampleInterval / 4
	// slowResponse is the response time above which the first request is repeated, because the
	// response time adds to the uncertainty of the answer.
	slowResponse = 50 * time.Millisecond
	// maxExtraUncertainty is how much less precise than the best answer another one may be and still
	// widen the result. Healthy members differ by up to one sample interval.
	maxExtraUncertainty = revindex.SampleInterval * 3 / 2
	// maxSilentSkew is the largest difference from a member's clock that causes no warning.
	maxSilentSkew = time.Second
)

func newRevisionCmd() *cobra.Command {
	var cfg adminclient.Config
	var at string
	cmd := &cobra.Command{
		Use:   "revision --at TIME",
		Short: "Print the revision that the cluster had at a time",
		Long: `Revision prints the revision that the cluster had at a time, for "etcdctl get --rev".

At least one member must have been running with --dv-revision-index=on at that time.

Members record the revision once a second, so the answer is a range, which is printed
on standard error. Standard output has only the lowest revision of that range, which
contains no write that was made after the time.

Times refer to this machine's clock. A time without a date is today, and a time without
a zone is local. One such member is enough, but pass all of them: they fill each
other's gaps, and their answers are compared.`,
		Example: `  raftdv revision --at -90s
  raftdv revision --at 12:03:00
  raftdv revision --at 2026-03-01T12:03:00Z`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if at == "" {
				return cli.Usage(errors.New("--at is required: pass a time such as -90s or 12:03:00"))
			}

			now := time.Now()
			age, err := parseAge(at, now)
			if err != nil {
				return cli.Usage(err)
			}
			return runRevision(cmd.Context(), cfg, now.Add(-age), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}

	cmd.Flags().StringVar(&at, "at", "", "a negative duration, a time of day, or a date and time")
	adminclient.AddFlags(cmd.Flags(), &cfg, "client URLs of the members to ask")
	return cmd
}

// A revisionAnswer is the result of a lookup at one endpoint.
type revisionAnswer struct {
	revindex.Range
	err       error
	endpoint  string
	cluster   string // empty if the endpoint returned no index
	compacted int64
	skew      time.Duration // a lower bound of the distance between the member's clock and this one
}

func runRevision(ctx context.Context, cfg adminclient.Config, at time.Time, stdout, stderr io.Writer) error {
	client, err := adminclient.New(cfg)
	if err != nil {
		return cli.Usage(err)
	}
	defer client.Close()

	answers := make([]revisionAnswer, len(client.Endpoints))
	var wg sync.WaitGroup
	for i, e := range client.Endpoints {
		wg.Go(func() {
			answers[i] = askRevision(ctx, client, e, at)
			answers[i].endpoint = e
		})
	}
	wg.Wait()

	r, err := combineRevisions(answers)
	for _, a := range answers {
		if a.skew > maxSilentSkew {
			fmt.Fprintf(stderr,
				"warning: %s: the member's clock differs from this machine's by %v; --at refers to this machine's\n",
				a.endpoint, a.skew.Round(time.Second))
		}
		if a.err != nil && err == nil {
			fmt.Fprintf(stderr, "warning: %s: %v\n", a.endpoint, a.err)
		}
	}

	when := at.Format("2006-01-02T15:04:05.999Z07:00")
	switch {
	case err != nil:
		return fmt.Errorf("find the revision at %s:\n%w", when, err)
	case r.Low == r.High:
		fmt.Fprintf(stderr, "at %s the revision was exactly %d\n", when, r.Low)
	default:
		fmt.Fprintf(stderr, "at %s the revision was between %d and %d (as recorded within %v of that time)\n",
			when, r.Low, r.High, r.Uncertainty.Round(time.Millisecond))
	}

	// Standard output has nothing else, so that a script can pass it to etcdctl.
	_, err = fmt.Fprintln(stdout, r.Low)
	return err
}

// combineRevisions returns the union of the members' ranges. Unlike their intersection, it contains
// the true revision as long as one of them does. It leaves out imprecise ranges, such as that of a
// member which was restarting at the time.
func combineRevisions(answers []revisionAnswer) (revindex.Range, error) {
	var union revindex.Range
	var errs []error
	var ranges []revindex.Range
	for _, a := range answers {
		for _, b := range answers {
			if err := checkAgreement(&a, &b); err != nil {
				return union, err
			}

			// The first member may not have applied a compaction yet.
			if a.err == nil && a.Low < b.compacted {
				a.err = revindex.ErrCompacted
			}
		}

		if a.err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", a.endpoint, a.err))
			continue
		}
		ranges = append(ranges, a.Range)
	}
	if len(ranges) == 0 {
		return union, errors.Join(errs...)
	}

	union = slices.MinFunc(ranges, func(a, b revindex.Range) int { return cmp.Compare(a.Uncertainty, b.Uncertainty) })
	limit := union.Uncertainty + maxExtraUncertainty
	for _, r := range ranges {
		if r.Uncertainty <= limit {
			union.Low = min(union.Low, r.Low)
			union.High = max(union.High, r.High)
			union.Uncertainty = max(union.Uncertainty, r.Uncertainty)
		}
	}
	return union, nil
}

// checkAgreement returns an error if a and b come from different clusters, or if the range of a ends
// before that of b begins.
func checkAgreement(a, b *revisionAnswer) error {
	bothHaveIndex := a.cluster != "" && b.cluster != ""
	if bothHaveIndex && a.cluster != b.cluster {
		return fmt.Errorf("%s and %s belong to different clusters: correct --endpoints", a.endpoint, b.endpoint)
	}

	bothHaveRange := a.err == nil && b.err == nil
	if bothHaveRange && a.High < b.Low {
		return fmt.Errorf("the members disagree: %s reports at most %d and %s at least %d: "+
			"omit the member whose clock was changed while it was down", a.endpoint, a.High, b.endpoint, b.Low)
	}
	return nil
}

// askRevision looks up a time at one endpoint. If the index ends before that time, it waits for the
// member's next read.
func askRevision(ctx context.Context, c *adminclient.Client, endpoint string, at time.Time) revisionAnswer {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	ctx, client, conn, err := c.Connect(ctx, endpoint)
	if err != nil {
		return revisionAnswer{err: explainRevisionError(err)}
	}
	defer conn.Close()

	// The first request may include setting up the connection, so a second one can be more precise.
	start := time.Now()
	a := lookUpRevision(ctx, client, at)
	if a.cluster != "" && time.Since(start) > slowResponse {
		a = lookUpRevision(ctx, client, at)
	}

	for errors.Is(a.err, revindex.ErrTooRecent) {
		if !chans.Await(ctx, time.After(indexPollInterval)) {
			a.err = fmt.Errorf("%w: check that it has a leader, or use an earlier time", a.err)
			return a
		}

		// A request that fails, as at the deadline, must not hide why the wait began.
		if next := lookUpRevision(ctx, client, at); next.cluster != "" {
			a = next
		}
	}
	return a
}

// lookUpRevision fetches a member's index and searches it. The member copies its index between the
// request and the response, which bounds the age of at without comparing the two clocks.
func lookUpRevision(ctx context.Context, client adminpb.AdminClient, at time.Time) revisionAnswer {
	sent := time.Now()
	r, err := client.Revisions(ctx, &adminpb.RevisionsRequest{})
	received := time.Now()
	if err != nil {
		return revisionAnswer{err: explainRevisionError(err)}
	}

	m := r.GetIndex()
	if m == nil {
		return revisionAnswer{err: errors.New(
			"the member has no revision index, or is starting or stopping: " +
				"start it with --dv-revision-index=on to record revisions from then on")}
	}

	now := time.Unix(0, m.GetNowUnixNanos())
	s := revindex.Snapshot{Now: m.GetNowUnixNanos(), Compacted: m.GetCompacted()}
	for _, e := range m.GetEntries() {
		s.Entries = append(s.Entries, revindex.Entry{
			Revision: e.GetRevision(),
			From:     e.GetFromUnixNanos(),
			Until:    e.GetUntilUnixNanos(),
		})
	}

	// If the clocks agreed, the member's time would lie between sent and received.
	a := revisionAnswer{cluster: m.GetCluster(), compacted: s.Compacted, skew: max(sent.Sub(now), now.Sub(received))}
	a.Range, a.err = s.Lookup(sent.Sub(at), received.Sub(at))
	return a
}

// explainRevisionError adds a remedy to a gRPC error.
func explainRevisionError(err error) error {
	s, ok := status.FromError(err)
	switch {
	case !ok:
		return err
	case s.Code() == codes.Unimplemented:
		return errors.New(
			"the member has no revision index: it is stock etcd, or runs with --dv-mode=off")
	case errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner):
		return errors.New("the member is a learner: ask a voter")
	case s.Code() == codes.Unauthenticated:
		return fmt.Errorf("%s (use a client URL and pass --user NAME:PASSWORD)", s.Message())
	case s.Code() == codes.DeadlineExceeded:
		return adminclient.WithHint(context.DeadlineExceeded)
	}
	return adminclient.WithHint(fmt.Errorf("%s (is the member running, and is this its client URL?)", s.Message()))
}

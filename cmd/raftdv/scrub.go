package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

var errWrongData = errors.New("the member's data may be wrong: follow docs/operators/backup.md#compare-the-members-data")

func newScrubCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Check all records of running members now",
		Long: `Scrub makes the voter at each endpoint, one after another, reread and check the latest
record of every key. A member reads up to 1,000 records or 4 MiB a second, and stops if
the command is interrupted. --command-timeout limits the member's silence, not the whole
pass. If etcd authentication is enabled, --user must have the role root.

Scrub finds damage that occurred since the member started or received a snapshot.
Earlier damage appears only as a difference from its peers, which scrub reports too.

The exit code is 3 if a member is damaged or differs, and otherwise 1 if a pass did
not finish.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runScrub(cmd.Context(), cfg, cmd.OutOrStdout()) },
	}

	adminclient.AddFlags(cmd.Flags(), &cfg, "client URLs of the members to scrub")
	return cmd
}

// runScrub scrubs the members in turn, so that at most one disk is busy.
func runScrub(ctx context.Context, cfg adminclient.Config, w io.Writer) error {
	interrupted := false
	err := forEachEndpoint(cfg, func(a *adminclient.Client, endpoint string) error {
		if interrupted {
			return nil
		}
		err := checkMember(ctx, a, endpoint, w)
		interrupted = ctx.Err() != nil
		return err
	})

	if errors.Is(err, errWrongData) {
		return cli.Exit(exitDegraded, err)
	}
	return err
}

// checkMember scrubs one member, and prints the result and what the member has found about its own data.
func checkMember(ctx context.Context, a *adminclient.Client, endpoint string, w io.Writer) error {
	fmt.Fprintf(w, "%s: scrubbing\n", endpoint)
	result, err := scrub(ctx, a, endpoint)
	if err == nil {
		checked := countOf(result.GetChecked(), "record")
		fmt.Fprintf(w, "%s: %s checked, %d damaged\n", endpoint, checked, result.GetDamaged())
	}
	if result.GetDamaged() > 0 {
		return errors.Join(errWrongData, err)
	}
	if err != nil {
		return err
	}

	members, err := a.States(ctx, endpoint)
	for _, m := range members {
		if m.DataCheck == nil {
			continue
		}
		for _, f := range m.DataCheck.Findings {
			if f.Member == m.Member || f.Fault == status.DataDisputed {
				fmt.Fprintf(w, "%s: %s\n", endpoint, f.Text)
				return errWrongData
			}
		}
	}
	return err
}

// scrub makes one member check its records. It returns the last response even if the pass fails.
func scrub(ctx context.Context, a *adminclient.Client, endpoint string) (last *adminpb.ScrubResponse, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(a.Timeout, func() { cancel(adminclient.WithHint(context.DeadlineExceeded)) })
	defer silence.Stop()

	ctx, client, conn, err := a.Connect(ctx, endpoint)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	defer conn.Close()

	stream, err := client.Scrub(ctx, &adminpb.ScrubRequest{})
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), explainAdminError(err))
	}
	for {
		progress, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return last, nil
		}
		if err != nil {
			return last, cmp.Or(context.Cause(ctx), explainAdminError(err))
		}

		last = progress
		silence.Reset(a.Timeout)
	}
}

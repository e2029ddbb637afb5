package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

func newElectionsCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "elections off|observe|on",
		Short: "Switch how the leader of a running cluster is elected",
		Long: `Elections switches the arbiter of each endpoint's member, at once and until
that member is started again (--dv-elections says how it starts):

  on       elections are arbitrated and end in at most three rounds
  observe  what would be done is only said, in the log and the metrics
  off      elections are raft's own

Give the client URLs of all members: an election is arbitrated by a majority of
them. With etcd's authentication on, --user has to be root. What is in force,
and why it may be another mode than the one that was set, is shown by "raftdv
status".`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("elections: give one of off, observe, on")
			}
			_, err := election.ParseMode(args[0])
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return runElections(cmd.Context(), cfg, args[0], cmd.OutOrStdout())
		},
	}
	addEndpointFlags(cmd.Flags(), &cfg, "client URLs of the members to switch")
	return cmd
}

// runElections goes on after an endpoint that fails: a cluster that is switched
// in part is no danger, only elections that a minority arbitrates.
func runElections(ctx context.Context, cfg adminclient.Config, mode string, w io.Writer) error {
	a, err := adminclient.New(cfg)
	if err != nil {
		return err
	}
	defer a.Close()
	var errs []error
	for _, e := range a.Endpoints {
		members, err := setElections(ctx, a, e, mode)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e, err))
			continue
		}
		fmt.Fprintf(w, "%s: elections %s at %s\n", e, mode, strings.Join(members, ", "))
	}
	return errors.Join(errs...)
}

func setElections(ctx context.Context, a *adminclient.Client, endpoint, mode string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	ctx, client, conn, err := a.Connect(ctx, endpoint)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	r, err := client.SetElections(ctx, &adminpb.SetElectionsRequest{Mode: mode})
	switch status.Code(err) {
	case codes.OK:
		if len(r.GetMembers()) == 0 {
			return nil, errors.New("no transport is running there, because the member is starting or stopping: try again")
		}
		return r.GetMembers(), nil
	case codes.Unimplemented:
		return nil, errors.New("it has no such call: either this is stock etcd, or etcd-dv with --dv-mode=off, or the URL is none of --listen-client-urls")
	case codes.PermissionDenied:
		return nil, fmt.Errorf("%s (--user root:PASSWORD at a client URL may)", status.Convert(err).Message())
	case codes.DeadlineExceeded:
		return nil, adminclient.WithHint(context.DeadlineExceeded)
	}
	return nil, fmt.Errorf("is the member running, and is this its client URL? %s", status.Convert(err).Message())
}

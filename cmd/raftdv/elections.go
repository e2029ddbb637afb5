package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

var errNoAdminAPI = errors.New("admin API not found: the server is stock etcd or runs with --dv-mode=off, " +
	"or the URL is not one of its --listen-client-urls")

func newElectionsCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "elections off|observe|on",
		Short: "Change the election mode of running members",
		Long: `Elections sets the election mode of the member at each endpoint. The change takes effect
immediately and lasts until the member restarts, when --dv-elections applies again.

  on       coordinate elections so that they finish in at most three rounds
  observe  use raft's own elections, but log and count what "on" would have done
  off      use raft's own elections

Pass the client URLs of all members, because coordinated elections need a majority.
If etcd authentication is enabled, --user must have the role root.
"raftdv status --details" shows the effective mode and why it differs from the configured
one, if it does.`,
		ValidArgs: []string{"off", "observe", "on"},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("elections: expected one argument: off, observe or on")
			}
			_, err := election.ParseMode(args[0])
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			// It is safe for members to run in different modes, so one failure does not stop the command.
			return forEachEndpoint(cfg, func(a *adminclient.Client, endpoint string) error {
				return setElections(cmd.Context(), a, endpoint, args[0], cmd.OutOrStdout())
			})
		},
	}

	adminclient.AddFlags(cmd.Flags(), &cfg, "client URLs of the members to change")
	return cmd
}

func setElections(ctx context.Context, a *adminclient.Client, endpoint, mode string, w io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	ctx, client, conn, err := a.Connect(ctx, endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()

	r, err := client.SetElections(ctx, &adminpb.SetElectionsRequest{Mode: mode})
	if err != nil {
		return explainAdminError(err)
	}

	var member fabric.MemberID
	if err := member.UnmarshalText([]byte(r.GetMember())); err != nil {
		return fmt.Errorf("the mode was set, but the response is malformed: %w", err)
	}
	fmt.Fprintf(w, "%s: set election mode %s on member %s\n", endpoint, mode, member)
	return nil
}

// explainAdminError adds a remedy to the error of a call that requires root.
func explainAdminError(err error) error {
	message := status.Convert(err).Message()
	switch status.Code(err) {
	case codes.Unimplemented:
		return errNoAdminAPI
	case codes.PermissionDenied:
		return fmt.Errorf("%s (use a client URL and pass --user root:PASSWORD)", message)
	case codes.DeadlineExceeded:
		return adminclient.WithHint(context.DeadlineExceeded)
	case codes.FailedPrecondition, codes.ResourceExhausted:
		return errors.New(message)
	}
	return fmt.Errorf("%s (is the member running, and is this its client URL?)", message)
}

package main

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/raftdv/status"
)

// Exit codes of "raftdv evidence verify".
const (
	exitNotProven = 1
	exitUndecided = 2
)

func newEvidenceCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "evidence [FILE|DIR...]",
		Short: "List and explain evidence of Byzantine behavior",
		Long: `Without arguments, evidence asks each endpoint which members it has exposed or suspects
and where it stored the evidence. With arguments, it explains the given evidence files,
or those found in the given directories (such as a member's data directory), and needs
no running cluster.

This command does not check who signed the evidence; use "raftdv evidence verify" for
that. See docs/operators/audit.md for how to respond to an exposed member. The exit code reports
only whether everything could be read, so alert on the metrics raftdv_audit_exposed and
raftdv_audit_conflicts_total.`,
		Args: cobra.ArbitraryArgs,
		// A mistyped "verify" is taken for a path, and is refused here.
		PreRunE: cli.RequireFiles,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if len(paths) == 0 {
				return forEachEndpoint(cfg, func(a *adminclient.Client, endpoint string) error {
					return showAuditReports(cmd.Context(), a, endpoint, cmd.OutOrStdout())
				})
			}

			// Scripts must not mistake an error for "not proven".
			return cli.Exit(exitUndecided, listEvidence(paths, cmd.OutOrStdout()))
		},
	}

	adminclient.AddFlags(cmd.Flags(), &cfg, "client URLs of the members to query")
	cmd.AddCommand(newVerifyCmd())
	return cmd
}

func showAuditReports(ctx context.Context, a *adminclient.Client, endpoint string, w io.Writer) error {
	states, err := a.States(ctx, endpoint)
	if err != nil {
		return err
	}

	lines := []string{"auditing is disabled"}
	if len(states) > 0 && states[0].Audit != nil {
		lines = auditText(states[0].Audit, time.Now())
	}
	for _, line := range lines {
		fmt.Fprintf(w, "%s: %s\n", endpoint, line)
	}
	return nil
}

// auditText returns lines that list the members that are proven or suspected to be Byzantine. It
// returns nil if s is nil.
func auditText(s *status.Audit, now time.Time) (lines []string) {
	if s == nil {
		return nil
	}

	mode := "audit"
	if s.Strict {
		mode = "strict audit"
	}
	switch {
	case len(s.Reports) == 0:
		lines = append(lines, mode+": no member is exposed or suspected")
	case s.Strict:
		lines = append(lines, mode+":")
	}

	for _, u := range s.Unaudited {
		lines = append(lines, u.String())
	}
	for _, r := range s.Reports {
		lines = append(lines, fmt.Sprintf("%v ago: %s", since(now, r.Time), &r))
		if r.File != "" {
			lines = append(lines, "  evidence: "+r.File)
		}
	}
	return lines
}

func listEvidence(paths []string, w io.Writer) error {
	var errs []error
	for _, root := range paths {
		if info, err := os.Stat(root); err == nil && info.IsDir() {
			// The trailing separator makes WalkDir follow a symbolic link to the directory.
			root = filepath.Clean(root) + string(filepath.Separator)
		}

		found := false
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}

			// A file that the user has named may have any extension.
			if path != root && filepath.Ext(path) != audit.Extension {
				return nil
			}
			found = true

			e, err := readEvidence(path)
			if err != nil {
				// One damaged file must not hide the others.
				errs = append(errs, err)
				return nil
			}
			fmt.Fprintf(w, "%s (unverified): cluster %x: %v\n", path, e.Key.Cluster, e)
			return nil
		})

		if err != nil {
			errs = append(errs, err)
		} else if !found {
			fmt.Fprintf(w, "%s: no evidence found\n", root)
		}
	}
	return errors.Join(errs...)
}

func readEvidence(path string) (*audit.Evidence, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	// The extra byte keeps an oversized file from passing as one of the maximum size.
	b, err := io.ReadAll(io.LimitReader(f, audit.MaxEvidence+1))
	if err != nil {
		return nil, err
	}

	e, err := audit.ParseEvidence(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return e, nil
}

func newVerifyCmd() *cobra.Command {
	var ca, members, at string
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Verify offline that an evidence file proves a member Byzantine",
		Long: `Verify checks that the two halves of an evidence file contradict each other, that
both are signed, and that the signing keys belong to the accused member. It
needs no running cluster and trusts only the CA certificate and the member list.

Evidence that the members could not attribute to one of them accuses a peer certificate
instead. Verify then names that certificate and no member.

Exit codes:
  0  proven
  1  not proven
  2  undecided: the cluster has no peer TLS, the certificate matches several members,
     has expired or has a key of an unknown kind, the evidence names two certificates,
     or the file cannot be read or is from a later release`,
		Example: `  raftdv evidence verify 8e9e05c52164694d.evidence --cacert=ca.pem --members=members.json`,
		Args:    cobra.ExactArgs(1),
		PreRunE: cli.RequireFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			roster, err := readRoster(ca, members, at)
			if err != nil {
				return cli.Usage(err)
			}
			return verifyEvidence(args[0], roster, cmd.OutOrStdout())
		},
	}

	f := cmd.Flags()
	f.StringVar(&ca, "cacert", "", "CA bundle that the members use as --peer-trusted-ca-file")
	f.StringVar(&members, "members", "", `file with the output of "etcdctl member list -w json"`)
	f.StringVar(&at, "at", "", "check certificate validity at this time, such as 2026-01-31T12:00:00Z (default now)")
	return cmd
}

func verifyEvidence(path string, roster *audit.Roster, w io.Writer) error {
	e, err := readEvidence(path)
	if err == nil {
		err = e.Verify(roster)
	}

	// A file that cannot be read may still be proof. One that cannot be parsed is not.
	_, unreadable := errors.AsType[*fs.PathError](err)
	if unreadable || errors.Is(err, format.ErrLater) || errors.Is(err, audit.ErrUndecided) {
		return cli.Exit(exitUndecided, err)
	}
	if err != nil {
		return cli.Exit(exitNotProven, fmt.Errorf("not proven: %w", err))
	}

	fmt.Fprintf(w, "proven: %v\n", e)
	if e.NamesCertificate {
		fmt.Fprintln(w, "The evidence names no member. Find out which host holds the certificate's private key.")
	} else {
		fmt.Fprintf(w, "The member's peer URL is %s.\n", roster.URLs[e.Key.Member][0])
	}
	if e.SpansProcesses() {
		fmt.Fprintln(w, "The signer is at fault unless the cluster was restored with the same IDs between the "+
			"starts of the two processes. A disk that was rolled back or copied has the same effect as an attack.")
	}
	return nil
}

func readRoster(ca, members, at string) (*audit.Roster, error) {
	r := &audit.Roster{URLs: map[fabric.MemberID][]string{}}

	// Without a CA nothing can be proven, but invalid evidence can still be rejected.
	if ca == "" {
		return r, nil
	}
	if members == "" {
		return nil, errors.New(`--cacert requires --members, a file with the output of "etcdctl member list -w json"`)
	}

	b, err := os.ReadFile(ca)
	if err != nil {
		return nil, fmt.Errorf("--cacert: %w", err)
	}
	r.Roots = x509.NewCertPool()
	if ok := r.Roots.AppendCertsFromPEM(b); !ok {
		return nil, fmt.Errorf("--cacert: %s contains no PEM certificate", ca)
	}

	if err := readMemberList(r, members); err != nil {
		return nil, fmt.Errorf("--members: %w", err)
	}

	if at != "" {
		r.At, err = time.Parse(time.RFC3339, at)
		if err != nil {
			return nil, fmt.Errorf("invalid --at=%s: use RFC 3339, such as 2026-01-31T12:00:00Z", at)
		}
	}
	return r, nil
}

// readMemberList sets the cluster ID and the URLs of r from a file that etcdctl has written.
func readMemberList(r *audit.Roster, path string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	var list struct {
		Header struct {
			Cluster uint64 `json:"cluster_id"`
		}
		Members []struct {
			ID       uint64
			PeerURLs []string
		}
	}
	if err := json.Unmarshal(b, &list); err != nil || list.Header.Cluster == 0 {
		return fmt.Errorf(`%s must contain the output of "etcdctl member list -w json" (without --hex)`, path)
	}

	r.Cluster = list.Header.Cluster
	for _, m := range list.Members {
		r.URLs[fabric.MemberID(m.ID)] = m.PeerURLs
	}
	return nil
}

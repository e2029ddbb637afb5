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
	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/cli"
	"github.com/raftdv/dv/raftdv"
)

// The exit codes of raftdv evidence verify.
const (
	exitNotProven = 1
	exitUndecided = 2
)

func newEvidenceCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "evidence [FILE|FOLDER...]",
		Short: "List and explain evidence that a member has lied",
		Long: `Evidence asks members whom they have exposed or suspect, and where they keep the
evidence. Given files, or folders such as a member's data folder, it explains the
evidence in those and needs no cluster. Whose key has signed it, only "raftdv evidence
verify" finds out. docs/claims.md says what to do then. The exit code only tells
whether all could be read: alert on the metric raftdv_claims_exposed.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if len(paths) == 0 {
				return showAuditReports(cmd.Context(), cfg, cmd.OutOrStdout())
			}
			return undecided(listEvidence(paths, cmd.OutOrStdout())) // a mistyped "verify" must not say "not proven"
		},
	}
	addEndpointFlags(cmd.Flags(), &cfg, "client or metrics URLs of the members to ask")
	cmd.AddCommand(newVerifyCmd())
	return cmd
}

func showAuditReports(ctx context.Context, cfg adminclient.Config, w io.Writer) error {
	a, err := adminclient.New(cfg)
	if err != nil {
		return err
	}
	defer a.Close()
	var errs []error
	for _, e := range a.Endpoints {
		s, err := fetchStatus(ctx, a, e)
		if errs = append(errs, err); err != nil {
			continue
		}
		lines := []string{"claims are off"}
		if len(s.Members) > 0 && s.Members[0].Audit != nil {
			lines = auditText(s.Members[0].Audit, time.Now())
		}
		for _, line := range lines {
			fmt.Fprintf(w, "%s: %s\n", e, line)
		}
	}
	return errors.Join(errs...)
}

// auditText names the members that are exposed or suspected; s may be nil.
func auditText(s *raftdv.AuditState, now time.Time) (lines []string) {
	if s == nil {
		return nil
	}
	if len(s.Reports) == 0 {
		return []string{"claims: nobody is exposed or suspected"}
	}
	for _, r := range s.Reports {
		if lines = append(lines, fmt.Sprintf("%v ago %s", since(now, r.Time), &r)); r.File != "" {
			lines = append(lines, "  evidence: "+r.File)
		}
	}
	return lines
}

func listEvidence(paths []string, w io.Writer) error {
	var errs []error
	for _, root := range paths {
		if info, err := os.Stat(root); err == nil && info.IsDir() {
			root = filepath.Clean(root) + string(filepath.Separator) // so that a link to it is followed
		}
		found := false
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || path != root && filepath.Ext(path) != audit.Extension {
				return err
			}
			e, err := readEvidence(path)
			if errs, found = append(errs, err), true; err == nil {
				fmt.Fprintf(w, "%s says: in cluster %x %v\n", path, e.Key.Cluster, e)
			}
			return nil
		})
		if errs = append(errs, err); err == nil && !found {
			fmt.Fprintf(w, "%s has no evidence\n", root)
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

func undecided(err error) error { return cli.Exit(exitUndecided, err) }

func newVerifyCmd() *cobra.Command {
	var ca, members, at string
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Check offline whether a file proves that a member has lied",
		Long: `Verify checks that the two statements in a file contradict each other, that one key
has signed both, and that only the accused member can have made that key. It needs no
cluster, and trusts nothing but the CA's certificate and the member list.

Exit code 0: proven. 1: not proven. 2: cannot be decided, as the cluster has no peer
TLS, one certificate fits several members or has expired, or an argument is wrong.`,
		Example: `  raftdv evidence verify 8e9e05c52164694d.evidence --cacert=ca.pem --members=members.json`,
		Args:    func(cmd *cobra.Command, args []string) error { return undecided(cobra.ExactArgs(1)(cmd, args)) },
		RunE: func(cmd *cobra.Command, args []string) error {
			roster, err := readRoster(ca, members, at)
			if err != nil {
				return undecided(err)
			}
			e, err := readEvidence(args[0])
			if err == nil {
				err = e.Key.Verify(roster)
			}
			if _, unread := errors.AsType[*fs.PathError](err); unread || errors.Is(err, audit.ErrUndecided) {
				return undecided(err)
			} else if err != nil {
				return cli.Exit(exitNotProven, fmt.Errorf("not proven: %w", err))
			}
			fmt.Fprintf(cmd.OutOrStdout(), "proven: %v\nIts peer URL is %s.\n", e, roster.URLs[e.Key.Member][0])
			return nil
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return undecided(err) })
	f := cmd.Flags()
	f.StringVar(&ca, "cacert", "", "the members' --peer-trusted-ca-file")
	f.StringVar(&members, "members", "", `file with the output of "etcdctl member list -w json"`)
	f.StringVar(&at, "at", "", "time at which certificates have to be valid, as 2026-01-31T12:00:00Z (default now)")
	return cmd
}

func readRoster(ca, members, at string) (*audit.Roster, error) {
	r := &audit.Roster{URLs: map[fabric.MemberID][]string{}}
	if ca == "" { // as without TLS: enough to find that a file proves nothing
		return r, nil
	}
	if members == "" {
		return nil, errors.New(`--cacert needs --members, a file with the output of "etcdctl member list -w json"`)
	}
	b, err := os.ReadFile(ca)
	if err != nil {
		return nil, fmt.Errorf("--cacert: %w", err)
	}
	if r.Roots = x509.NewCertPool(); !r.Roots.AppendCertsFromPEM(b) {
		return nil, fmt.Errorf("--cacert: %s has no certificate in PEM", ca)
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
	if b, err = os.ReadFile(members); err != nil {
		return nil, fmt.Errorf("--members: %w", err)
	}
	if json.Unmarshal(b, &list) != nil || list.Header.Cluster == 0 {
		return nil, fmt.Errorf(`--members: %s is not what "etcdctl member list -w json" prints, without --hex`, members)
	}
	r.Cluster = list.Header.Cluster
	for _, m := range list.Members {
		r.URLs[fabric.MemberID(m.ID)] = m.PeerURLs
	}
	if at != "" {
		if r.At, err = time.Parse(time.RFC3339, at); err != nil {
			return nil, fmt.Errorf("--at=%s: write it as 2026-01-31T12:00:00Z", at)
		}
	}
	return r, nil
}

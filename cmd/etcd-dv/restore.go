package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/recovery"
)

func newRestoreCmd() *cobra.Command {
	var opts recovery.RestoreOptions
	var members, cluster string
	cmd := &cobra.Command{
		Use:   "restore --name=NAME --data-dir=DIRECTORY FILE",
		Short: "Replace a stopped member's data with a backup",
		Long: `Restore makes a stopped member part of a new cluster that has the data of a backup. Stop
all old members first. Run it on one host, where it chooses the new revision and prints
the command for each other host. Then start all members with their usual settings.

It keeps the old data, and gives the new files to the owner of the data directory. If it
is interrupted, repeat it. See docs/operators/recovery.md.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := checkArguments(args, opts.Dir); err != nil {
				return err
			}
			return completeOptions(cmd, &opts, members, cluster)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.Backup = args[0]
			return runRestore(cmd, opts)
		},
	}

	addDirectoryFlags(cmd, &opts.Dir)
	f := cmd.Flags()
	f.StringVar(&opts.Name, "name", "", "the member's `name` (required)")
	f.StringVar(&members, "initial-cluster", "",
		"the new cluster's `members`, as in m1=https://10.0.0.11:2380,... (default: the backup's started voters)")
	f.Int64Var(&opts.Revision, "revision", 0, "the new cluster's `revision` (default: above all earlier ones, by the time)")
	f.StringVar(&cluster, "cluster-id", "", "fail unless the new cluster gets this `ID`, which the first host has printed")
	return cmd
}

// completeOptions checks the flags, and adds those that are text to opts.
func completeOptions(cmd *cobra.Command, opts *recovery.RestoreOptions, members, cluster string) (err error) {
	given := cmd.Flags().Changed
	switch {
	case opts.Name == "":
		return errors.New("pass the member's --name")
	case given("revision") && opts.Revision <= 0:
		return errors.New("--revision must be positive: omit it on the first host")
	case given("cluster-id") && !given("revision"):
		return errors.New("--cluster-id needs --revision: use the whole command that the first host has printed")
	}

	if given("cluster-id") {
		if opts.Cluster, err = types.IDFromString(cluster); err != nil {
			return fmt.Errorf("--cluster-id=%s is not hexadecimal: use the command that the first host has printed", cluster)
		}
	}
	if given("initial-cluster") {
		if opts.Members, err = parseMembers(members); err != nil {
			return fmt.Errorf("--initial-cluster: %w: write it as m1=https://10.0.0.11:2380,m2=https://10.0.0.12:2380", err)
		}
	}
	return nil
}

func parseMembers(list string) (types.URLsMap, error) {
	pairs := strings.Split(list, ",")
	for i, pair := range pairs {
		pairs[i] = strings.TrimSpace(pair)
	}

	members, err := types.NewURLsMap(strings.Join(pairs, ","))
	if err == nil && (len(members) == 0 || members[""] != nil) {
		err = errors.New("a name is missing")
	}
	return members, err
}

func runRestore(cmd *cobra.Command, opts recovery.RestoreOptions) error {
	progress := cli.NewProgress(os.Stderr)
	opts.Progress = progress.Show
	restored, err := recovery.Restore(cmd.Context(), opts)
	progress.Erase()
	if err != nil {
		return err
	}

	stderr := printable.Writer{To: cmd.ErrOrStderr()}
	if backupfile.IsDoubtful(opts.Backup) {
		fmt.Fprintf(stderr, "warning: the name of %s says that its data may be wrong\n", opts.Backup)
	}
	for _, member := range restored.Omitted {
		fmt.Fprintf(stderr, "warning: the new cluster omits %s: keep it stopped\n", member)
	}
	for _, alarm := range restored.Alarms {
		fmt.Fprintf(stderr, "warning: the backup has etcd's alarm %s, so the new cluster will refuse writes: "+
			"see docs/operators/recovery.md#after-a-restore\n", alarm)
	}

	stdout := printable.Writer{To: cmd.OutOrStdout()}
	printRestored(stdout, opts, restored)
	printNextSteps(stdout, opts, restored)
	return nil
}

func printRestored(w io.Writer, opts recovery.RestoreOptions, r *recovery.Restored) {
	if r.Unchanged {
		fmt.Fprintf(w, "%s has been restored as %s of cluster %s already, so nothing was changed\n",
			opts.Dir.Data, opts.Name, r.Cluster)
		if r.Fresh != 0 {
			fmt.Fprintf(w, "If other members have run in that cluster, and you mean to restore again, add --revision=%d.\n", r.Fresh)
		}
		return
	}

	fmt.Fprintf(w, "restored %s as %s of cluster %s, at revision %d\n", opts.Backup, opts.Name, r.Cluster, r.Revision)
	fmt.Fprintf(w, "members:  %s\n", r.Members)
	fmt.Fprintf(w, "WAL:      %s\n", cmp.Or(opts.Dir.WAL, "in the data directory, so the member must have no --wal-dir"))
	fmt.Fprintf(w, "owner:    %s\n", r.Owner)
	switch {
	case r.Kept.Data == "":
		fmt.Fprintf(w, "old data: none in %s\n", opts.Dir.Data)
	case r.Kept.WAL == "":
		fmt.Fprintf(w, "old data: --data-dir=%s, without --wal-dir\n", quote(r.Kept.Data))
	default:
		fmt.Fprintf(w, "old data: --data-dir=%s --wal-dir=%s\n", quote(r.Kept.Data), quote(r.Kept.WAL))
	}
}

// printNextSteps prints the commands for the other hosts, unless this command was one of those.
func printNextSteps(w io.Writer, opts recovery.RestoreOptions, r *recovery.Restored) {
	if opts.Cluster == 0 && len(r.Members) > 1 {
		fmt.Fprintf(w, "\nCopy %s to each other host, and run its command there. Change paths that differ.\n\n", opts.Backup)
		for _, name := range slices.Sorted(maps.Keys(r.Members)) {
			if name != opts.Name {
				fmt.Fprintf(w, "  %s\n", commandFor(name, opts, r))
			}
		}
	}
	fmt.Fprintln(w, "\nOnce all members are restored, start them with their usual settings.")
}

// commandFor returns the command that restores the member with the given name into the same cluster.
func commandFor(name string, opts recovery.RestoreOptions, r *recovery.Restored) string {
	words := []string{"etcd-dv", "restore", "--name=" + quote(name)}
	words = append(words, "--data-dir="+quote(renamed(opts.Dir.Data, opts.Name, name)))
	if opts.Dir.WAL != "" {
		words = append(words, "--wal-dir="+quote(renamed(opts.Dir.WAL, opts.Name, name)))
	}
	if len(opts.Members) > 0 {
		words = append(words, "--initial-cluster="+quote(r.Members.String()))
	}

	words = append(words, fmt.Sprint("--revision=", r.Revision), "--cluster-id="+r.Cluster.String())
	if strings.HasPrefix(opts.Backup, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, quote(opts.Backup)), " ")
}

// renamed returns the path that another member is likely to have, if one is named after its member, as in
// /var/lib/etcd/m1 or etcd's default m1.etcd.
func renamed(path, from, to string) string {
	elements := strings.Split(path, string(filepath.Separator))
	for i, element := range slices.Backward(elements) {
		if extension := filepath.Ext(element); element == from || element == from+extension {
			elements[i] = to + strings.TrimPrefix(element, from)
			break
		}
	}
	return strings.Join(elements, string(filepath.Separator))
}

// plainWord matches what a shell takes literally.
var plainWord = regexp.MustCompile(`^[\w./:,=@+-]+$`)

// quote returns s as one word of a shell.
func quote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

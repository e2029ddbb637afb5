package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backup"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBackupCmd() *cobra.Command {
	var cfg adminclient.Config
	var opts backup.Options
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "backup FILE|DIRECTORY|-",
		Short: "Save a snapshot that has every acknowledged write",
		Long: `Backup saves a snapshot for "etcd-dv restore" or etcdutl that has every write which was
acknowledged before the command began. It takes it from a current member without known
damage, preferably a follower among the endpoints, and tries the next one if that fails.
The members may run stock etcd. If authentication is enabled, --user needs the role root.

The file appears only once it is complete, matches its SHA-256 and is synced. In a
directory, its name has the cluster's ID and the time. A member may be silent for six
times --command-timeout during the download. With -, the verified file goes from
$TMPDIR to standard output, and all messages go to standard error.

If the voters have different data, and either no majority decides or one side is
overruled, the backup is doubtful. It then has "doubtful" in its name, replaces and prunes
only doubtful ones, and the exit code is 3.

Without a quorum the command fails, unless you pass --survivor.`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return errors.New("backup: name one file or directory, such as backup.db")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.Path = args[0]
			return runBackup(cmd, cfg, opts, asJSON)
		},
	}

	f := cmd.Flags()
	adminclient.AddFlags(f, &cfg, "client URLs of one or more members; the others are discovered")
	adminclient.AddFormatFlags(cmd, &asJSON, "print the result as JSON")
	f.IntVar(&opts.Keep, "keep", 0, "keep only the latest `N` backups of this cluster in the directory; 0 keeps all")
	f.BoolVar(&opts.Rediscover, "rediscover", false,
		"if no endpoint answers, try the members that the latest backup in the directory lists")
	f.BoolVar(&opts.Survivor, "survivor", false,
		"after a lost quorum, save the running member that lacks the fewest writes")
	return cmd
}

func runBackup(cmd *cobra.Command, cfg adminclient.Config, opts backup.Options, asJSON bool) error {
	if err := checkBackupOptions(opts); err != nil {
		return cli.Usage(err)
	}
	client, err := adminclient.New(cfg)
	if err != nil {
		return cli.Usage(err)
	}
	defer client.Close()

	save := backup.Save
	report := cmd.OutOrStdout()
	if opts.Path == standardOutput {
		save = streamBackup
		report = cmd.ErrOrStderr()
	}

	progress := cli.NewProgress(os.Stderr)
	opts.Progress = progress.Show
	r, err := save(cmd.Context(), client, opts)
	progress.Erase()
	if errors.Is(err, backupfile.ErrInvalidPath) {
		return cli.Usage(err)
	}
	if err != nil {
		return err
	}

	for _, warning := range r.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}
	err = printBackup(report, r, asJSON)
	if r.Doubt != "" {
		return cli.Exit(backupfile.ExitDoubtful, errors.Join(errors.New("the backup is doubtful: "+r.Doubt), err))
	}
	return err
}

// standardOutput is the argument that selects it.
const standardOutput = "-"

func checkBackupOptions(opts backup.Options) error {
	switch {
	case opts.Keep < 0:
		return errors.New("--keep is negative: pass a number of backups, or 0 to keep all")
	case opts.Path != standardOutput:
		return nil
	case opts.Keep > 0 || opts.Rediscover:
		return errors.New("--keep and --rediscover need a directory, and - is standard output: name a directory instead")
	case cli.IsTerminal(os.Stdout):
		return errors.New("standard output is a terminal: redirect it, or name a file instead of -")
	}
	return nil
}

// streamBackup writes a backup to standard output. It bypasses the command's writer, which filters what it prints.
func streamBackup(ctx context.Context, client *adminclient.Client, opts backup.Options) (*backup.Result, error) {
	opts.Path = os.TempDir()
	r, err := backup.Stream(ctx, client, opts, os.Stdout)
	if backup.IsOfDestination(err) {
		err = fmt.Errorf("%w\nThe backup is verified there before it goes to standard output. Set TMPDIR to change the place", err)
	}
	return r, err
}

func printBackup(w io.Writer, r *backup.Result, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(r)
	}

	place := r.Path
	if place == standardOutput {
		place = "to standard output"
	}
	_, err := fmt.Fprintf(w, "saved %s: revision %d, %s, from %s\n", place, r.Revision, humanize.Bytes(uint64(r.Size)), r.Name)
	return err
}

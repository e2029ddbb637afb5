package main

import (
	"encoding/json"
	"errors"
	"fmt"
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
		Use:   "backup FILE|DIRECTORY",
		Short: "Save a snapshot that has every acknowledged write",
		Long: `Backup saves a snapshot for "etcdutl snapshot restore" that has every write which was
acknowledged before the command began. It takes it from a current member without known
damage, preferably a follower among the endpoints, and tries the next one if that fails.
The members may run stock etcd. If authentication is enabled, --user needs the role root.

The file appears only once it is complete, matches its SHA-256 and is synced. In a
directory, its name has the cluster's ID and the time. A member may be silent for six
times --command-timeout during the download.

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
	f.BoolVar(&opts.Survivor, "survivor", false,
		"after a lost quorum, save the running member that lacks the fewest writes")
	return cmd
}

func runBackup(cmd *cobra.Command, cfg adminclient.Config, opts backup.Options, asJSON bool) error {
	if opts.Keep < 0 {
		return cli.Usage(errors.New("--keep is negative: pass a number of backups, or 0 to keep all"))
	}
	client, err := adminclient.New(cfg)
	if err != nil {
		return cli.Usage(err)
	}
	defer client.Close()

	line := cli.NewProgress(os.Stderr)
	opts.Progress = func(member string, received, total uint64) { line.Show(received, total, "from "+member) }
	r, err := backup.Save(cmd.Context(), client, opts)
	line.Erase()
	if errors.Is(err, backupfile.ErrInvalidPath) {
		return cli.Usage(err)
	}
	if err != nil {
		return err
	}

	for _, warning := range r.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}
	if asJSON {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(r)
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "saved %s: revision %d, %s, from %s\n",
		r.Path, r.Revision, humanize.Bytes(uint64(r.Size)), r.Name)
	return err
}

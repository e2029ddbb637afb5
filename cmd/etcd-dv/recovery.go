package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/recovery"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// recoveryUsage is part of the server's help.
const recoveryUsage = `Commands for a stopped member, each with its own --help:

  etcd-dv save       Save its data directory as a backup.
  etcd-dv restore    Replace its data with a backup.`

// isRecovery reports whether the arguments select one of the commands in this file.
func isRecovery(args []string) bool {
	return len(args) > 1 && (args[1] == "save" || args[1] == "restore")
}

func newRecoveryCmd() *cobra.Command {
	return cli.NewRoot("etcd-dv", "Recover a cluster", newSaveCmd(), newRestoreCmd())
}

func addDirectoryFlags(cmd *cobra.Command, dir *recovery.Directory) {
	cmd.Flags().StringVar(&dir.Data, "data-dir", "", "the member's data `directory` (required)")
	cmd.Flags().StringVar(&dir.WAL, "wal-dir", "", "the member's separate `directory` for the WAL, if it has one")
}

// checkArguments returns an error unless a command has one file and a data directory. A variable of the shell that
// was not set yields an empty one.
func checkArguments(args []string, dir recovery.Directory) error {
	if len(args) != 1 || args[0] == "" {
		return errors.New("name one file for the backup, such as backup.db")
	}
	if dir.Data == "" {
		return errors.New("pass the member's --data-dir")
	}
	return nil
}

func newSaveCmd() *cobra.Command {
	var dir recovery.Directory
	cmd := &cobra.Command{
		Use:   "save --data-dir=DIRECTORY FILE",
		Short: "Save a stopped member's data directory as a backup",
		Long: `Save writes a backup with every write that a stopped member has, and prints how far its
log reaches. It changes nothing in the data directory, and needs no quorum, password or
certificate. While the cluster works, use "raftdv backup" instead.

If the member was unfit or damaged, the backup is doubtful: its name says so, and the
exit status is 3. See docs/operators/recovery.md.`,
		Args: func(_ *cobra.Command, args []string) error { return checkArguments(args, dir) },
		RunE: func(cmd *cobra.Command, args []string) error { return runSave(cmd, dir, args[0]) },
	}
	addDirectoryFlags(cmd, &dir)
	return cmd
}

func runSave(cmd *cobra.Command, dir recovery.Directory, path string) error {
	// The member's own settings may be in the environment, but the defaults keep the most writes.
	if err := etcdhook.Configure(etcdhook.Settings{}); err != nil {
		return err
	}

	progress := cli.NewProgress(os.Stderr)
	saved, err := recovery.Save(cmd.Context(), dir, path, progress.Show)
	progress.Erase()
	if errors.Is(err, backupfile.ErrInvalidPath) {
		return cli.Usage(err)
	}
	if err != nil {
		return err
	}

	printSaved(printable.Writer{To: cmd.OutOrStdout()}, saved)
	if saved.Doubt != "" {
		return cli.Exit(backupfile.ExitDoubtful, fmt.Errorf("the backup of %s is doubtful, because %s: "+
			"compare it with another survivor's or your latest backup, using 'raftdv diff'", saved.Name, saved.Doubt))
	}
	return nil
}

func printSaved(w io.Writer, s *recovery.Saved) {
	fmt.Fprintf(w, "saved %s: revision %d, %s, from %s\n", s.Path, s.Revision, humanize.Bytes(uint64(s.Size)), s.Name)
	fmt.Fprintf(w, "its log reaches term %d, index %d\n", s.Term, s.Index)
	fmt.Fprintln(w, "Restore the survivor with the highest term, and among those the one with the highest index.")
}

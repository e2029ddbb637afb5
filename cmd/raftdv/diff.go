package main

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/dbdiff"
)

var errDatabasesDiffer = errors.New("the databases differ: decide which data to keep before you replace a member")

func newDiffCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "diff FILE FILE...",
		Short: "List the keys that differ between saved databases",
		Long: `diff compares files that "etcdctl snapshot save" has written, or the databases of stopped
members. It prints each key whose value or lease differs, with its state in every file.
Files that were saved at different indexes are compared at the last revision that all
of them have.

The exit code is 0 only if all files could be read and no difference was found. See
docs/operators/backup.md for the whole procedure.`,
		Args:    cobra.MinimumNArgs(2),
		PreRunE: cli.RequireFiles,
		RunE:    func(cmd *cobra.Command, paths []string) error { return diff(paths, cmd.OutOrStdout()) },
	}
}

func diff(paths []string, w io.Writer) error {
	result, err := dbdiff.Compare(paths)
	if err != nil {
		return err
	}

	for i, f := range result.Files {
		fmt.Fprintf(w, "%s: revision %d at index %d\n", paths[i], f.Revision, f.Index)
		for _, revision := range f.Undecodable {
			fmt.Fprintf(w, "  the record at revision %d cannot be decoded\n", revision)
		}
	}

	for _, d := range result.Differences {
		fmt.Fprintf(w, "key %q\n", d.Key)
		for i, r := range d.Records {
			fmt.Fprintf(w, "  %s: %s\n", paths[i], r)
		}
	}

	keys := countOf(uint64(len(result.Differences)), "key")
	fmt.Fprintf(w, "%s with differences at revision %d\n", keys, result.Revision)
	if result.Shifted {
		fmt.Fprintln(w, "the files have different revisions at the same index, so some have skipped writes")
	}
	if !result.Equal() {
		return errDatabasesDiffer
	}
	return nil
}

package released

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This is not the flag -update, which would hide a removal whenever a golden file is renewed.
var releasing = flag.Bool("release", false, "record the present flags or metrics as released")

// changesHeading begins the section of the changelog that permits incompatible changes.
const changesHeading = "\n### Incompatible changes\n"

// Check fails the test for each name in the release's list that is neither in current nor named by the changelog.
// root is the path of the repository.
func Check(tb testing.TB, root, list string, current []string) {
	tb.Helper()
	path := filepath.Join(root, "internal/dev/released/testdata", list+".txt")
	if *releasing {
		text := strings.Join(slices.Compact(slices.Sorted(slices.Values(current))), "\n") + "\n"
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			tb.Fatal(err)
		}
	}

	names := strings.Split(strings.TrimSpace(read(tb, path)), "\n")
	removed := slices.DeleteFunc(names, func(name string) bool { return slices.Contains(current, name) })
	for _, name := range unannounced(read(tb, filepath.Join(root, "CHANGELOG.md")), removed) {
		tb.Errorf("`%s` was released, and is gone: %s", name, remedy)
	}
}

const remedy = `restore it, or name it in CHANGELOG.md under "Incompatible changes", with the upgrade step`

// unannounced returns those of the names that the changelog does not quote as incompatible changes.
func unannounced(changelog string, names []string) []string {
	_, section, _ := strings.Cut(changelog, changesHeading)
	section, _, _ = strings.Cut(section, "\n#")
	section = strings.Join(strings.Fields(section), " ")

	return slices.DeleteFunc(names, func(name string) bool { return strings.Contains(section, "`"+name+"`") })
}

// Commands returns a name for cmd and each command below it, such as "raftdv status", and one for each flag that
// they accept, such as "raftdv status --wait" or "raftdv status -w".
func Commands(cmd *cobra.Command) []string {
	if cmd.Hidden {
		return nil // It serves the program itself.
	}

	path := cmd.CommandPath()
	names := []string{path}
	add := func(f *pflag.Flag) {
		names = append(names, path+" --"+f.Name)
		if f.Shorthand != "" {
			names = append(names, path+" -"+f.Shorthand)
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)

	for _, child := range cmd.Commands() {
		names = append(names, Commands(child)...)
	}
	return names
}

func read(tb testing.TB, path string) string {
	tb.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		tb.Fatal(err)
	}
	return string(text)
}

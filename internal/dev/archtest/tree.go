package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A Tree lists the files of a repository by their slash-separated paths, excluding build output.
type Tree struct {
	Root  string
	Files []string
}

// ignored reports whether git ignores the file or directory. It mirrors .gitignore.
func ignored(name string, dir bool) bool {
	if dir {
		return slices.Contains([]string{".git", ".build", "bin", "runs", "store"}, name)
	}
	// In a linked worktree, .git is a file.
	return name == ".git" || strings.HasSuffix(name, ".test") || strings.HasSuffix(name, ".prof")
}

// Load lists the files below root.
func Load(root string) (Tree, error) {
	t := Tree{Root: root}
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}

		switch name := filepath.ToSlash(rel); {
		case d.IsDir() && name != "." && ignored(name, true):
			return fs.SkipDir
		case !d.IsDir() && !ignored(name, false):
			t.Files = append(t.Files, name)
		}
		return nil
	})
	return t, err
}

// GoFiles returns the Go files that belong to the module. Like the go command, it ignores testdata
// and directories whose names begin with an underscore.
func (t Tree) GoFiles() []string {
	hidden := func(dir string) bool { return dir == "testdata" || strings.HasPrefix(dir, "_") }
	return slices.DeleteFunc(slices.Clone(t.Files), func(f string) bool {
		dirs := strings.Split(path.Dir(f), "/")
		return !strings.HasSuffix(f, ".go") || slices.ContainsFunc(dirs, hidden)
	})
}

func (t Tree) parse(name string, mode parser.Mode) (*ast.File, error) {
	return parser.ParseFile(token.NewFileSet(), filepath.Join(t.Root, filepath.FromSlash(name)), nil, mode)
}

func (t Tree) read(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(t.Root, filepath.FromSlash(name)))
}

func fault(name, format string, args ...any) string {
	return name + ": " + fmt.Sprintf(format, args...)
}

package patch

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode"

	"github.com/aymanbagabas/go-udiff"
)

//go:generate go run ../../../cmd/etcd-dv-patch -q -edits etcd.diff

// WriteDiff writes the list of hooks to w, followed by a unified diff from the server in the
// directory original to its copy in patched.
func WriteDiff(w io.Writer, original, patched string) error {
	return writeDiff(w, os.DirFS(original), os.DirFS(patched), true)
}

// WriteEdits is like [WriteDiff], but omits the files that the patch adds.
func WriteEdits(w io.Writer, original, patched string) error {
	return writeDiff(w, os.DirFS(original), os.DirFS(patched), false)
}

func writeDiff(w io.Writer, original, patched fs.FS, withAdded bool) error {
	var b strings.Builder
	fmt.Fprintf(&b, "# The changes of etcd-dv to %s (Copyright The etcd Authors, Apache License 2.0).\n", serverModule)
	if !withAdded {
		b.WriteString("# The added files are in raftdv's internal/etcd/patch/_overlay.\n")
	}
	b.WriteString("#\n")
	for _, h := range hooks {
		fmt.Fprintf(&b, "# %s (%s)\n#   %s\n#   Disabled by %s.\n", h.name, h.scope(), h.purpose, h.flag)
	}

	err := fs.WalkDir(patched, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}

		before, err := fs.ReadFile(original, name)
		if errors.Is(err, fs.ErrNotExist) {
			if !withAdded {
				return nil
			}
		} else if err != nil {
			return err
		}
		after, err := fs.ReadFile(patched, name)
		if err != nil {
			return err
		}

		writeFileDiff(&b, name, string(before), string(after))
		return nil
	})
	if err != nil {
		return fmt.Errorf("compare the server with its patched copy: %w", err)
	}

	_, err = io.WriteString(w, b.String())
	return err
}

// writeFileDiff writes a unified diff of a file. Like diff -p, it names the declaration in which each hunk begins.
func writeFileDiff(b *strings.Builder, name, before, after string) {
	lines := strings.Split(before, "\n")
	for line := range strings.Lines(udiff.Unified("a/"+name, "b/"+name, before, after)) {
		var first int
		if _, err := fmt.Sscanf(line, "@@ -%d", &first); err == nil {
			line = strings.TrimSpace(strings.TrimSpace(line)+" "+lastHeading(lines[:max(first-1, 0)])) + "\n"
		}
		b.WriteString(line)
	}
}

// lastHeading returns the last of the lines that begins with a letter, or "".
func lastHeading(lines []string) (heading string) {
	for _, line := range lines {
		if strings.IndexFunc(line, unicode.IsLetter) == 0 {
			heading = line
		}
	}
	return heading
}

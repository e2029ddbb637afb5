package vm

import (
	"bufio"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// An image writes the guest's initramfs, which is a cpio archive in the newc format.
type image struct {
	w       *bufio.Writer
	written map[string]bool
}

func newImage(w io.Writer) *image { return &image{bufio.NewWriter(w), map[string]bool{".": true}} }

// File type bits of a Linux file mode.
const (
	regular   = 0o100000
	directory = 0o040000
	symlink   = 0o120000
)

// add writes a file and its parent directories. It skips entries that have already been written.
func (m *image) add(name string, mode, size int64, r io.Reader) error {
	if m.written[name] {
		return nil
	}
	m.written[name] = true
	if err := m.add(path.Dir(name), directory|0o755, 0, nil); err != nil {
		return err
	}
	// The fields are inode, mode, uid, gid, link count, mtime, size, four device numbers, name
	// length and checksum.
	_, _ = m.w.WriteString("070701")
	for _, field := range []int64{0, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, int64(len(name)) + 1, 0} {
		fmt.Fprintf(m.w, "%08x", field)
	}
	_, _ = m.w.WriteString(name + "\x00")
	_ = m.pad(110 + int64(len(name)) + 1)
	if r != nil {
		if n, err := io.Copy(m.w, r); err != nil || n != size {
			return fmt.Errorf("%s: copied %d of %d bytes: %w", name, n, size, err)
		}
	}
	return m.pad(size)
}

// pad aligns the output to four bytes after n bytes were written. It also returns any earlier write
// error, which the bufio.Writer retains.
func (m *image) pad(n int64) error {
	_, err := m.w.WriteString("\x00\x00\x00"[:-n&3])
	return err
}

func (m *image) text(name, text string) error {
	return m.add(name, regular|0o644, int64(len(text)), strings.NewReader(text))
}

func (m *image) link(name, to string) error {
	return m.add(name, symlink|0o777, int64(len(to)), strings.NewReader(to))
}

// copy adds a file or directory tree from the host. It follows symbolic links.
func (m *image) copy(name, from string) error {
	return filepath.WalkDir(from, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.Open(p)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, p)
		if err != nil {
			return err
		}

		to := path.Join(name, filepath.ToSlash(rel))
		if info.IsDir() {
			// WalkDir enters a link to a directory only if its name ends with a separator.
			return m.copy(to, p+string(filepath.Separator))
		}
		return m.add(to, regular|int64(info.Mode().Perm()), info.Size(), f)
	})
}

// close writes the archive's trailer and flushes it.
func (m *image) close() error {
	if err := m.add("TRAILER!!!", 0, 0, nil); err != nil {
		return err
	}
	return m.w.Flush()
}

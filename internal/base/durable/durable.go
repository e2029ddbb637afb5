package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// tempSuffix is appended to a file's name to form the name of its temporary file.
const tempSuffix = ".tmp"

// Write atomically replaces file with data and syncs it to disk. Calls for the same file must not
// overlap.
//
// Write leaves an empty file.tmp behind on purpose. Tools such as cp -r list a directory first and
// fail if an entry has disappeared when they reach it. Because Write recreates the temporary file,
// its name is absent only between two system calls. Reusing one name also prevents crashes from
// accumulating temporary files.
func Write(file string, data []byte) (err error) {
	next := file + tempSuffix
	create := func() (*os.File, error) { return os.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) }

	tmp, err := create()
	if err != nil {
		// Remove the old temporary file and try again, because it may belong to another user.
		if removeErr := os.Remove(next); removeErr == nil {
			tmp, err = create()
		}
	}
	if err != nil {
		return fmt.Errorf("%w: make the directory writable", err)
	}
	defer func() {
		if err != nil {
			tmp.Close()
			err = fmt.Errorf("write %s: %w", file, err)
		}
	}()

	// Sync before renaming. Otherwise a crash could leave the name with incomplete data.
	if _, err := tmp.Write(data); err != nil {
		return err
	}
	if err := tmp.Sync(); err != nil {
		return err
	}
	if err := tmp.Close(); err != nil {
		return err
	}

	if err := os.Rename(next, file); err != nil {
		return err
	}
	_ = os.WriteFile(next, nil, 0o600) // a failure here does not affect the data
	return SyncDir(filepath.Dir(file))
}

// SyncDir makes the names in dir durable, after files have been created or renamed.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil // Windows cannot sync a directory that is open for reading
	}

	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// Remove removes a file and the temporary file that Write left next to it.
func Remove(file string) error {
	_ = os.Remove(file + tempSuffix) // absent unless Write created the file
	return os.Remove(file)
}

// ClockIncarnation returns the incarnation of a process that starts at now and has no record of
// earlier ones.
func ClockIncarnation(now time.Time) uint64 { return uint64(max(now.UnixMicro(), 1)) }

// NextIncarnation returns an incarnation number greater than any that this member has used, and
// persists it in file before returning.
//
// The number is greater than the one in the file and at least the clock in microseconds, so it
// increases even if the member's disk was lost. If file is empty, only the clock is used.
func NextIncarnation(file string, now time.Time) (uint64, error) {
	next := ClockIncarnation(now)
	if file == "" {
		return next, nil
	}

	text, err := os.ReadFile(file)
	switch {
	case err == nil:
		last, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("incarnation file %s contains %q, not a number: "+
				"if this member's clock has never been set back, move the file to a safe place and restart", file, text)
		}
		next = max(next, last+1)
	case !errors.Is(err, fs.ErrNotExist):
		return 0, fmt.Errorf("read incarnation file: %w: make the file readable or move it away", err)
	}

	if err := Write(file, []byte(strconv.FormatUint(next, 10)+"\n")); err != nil {
		return 0, fmt.Errorf("save the incarnation number of this run: %w", err)
	}
	return next, nil
}

package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// tempSuffix ends the name under which a file's next content is written.
const tempSuffix = ".tmp"

// Write replaces file with data, synced, or leaves it as it was. Calls for one file must not overlap.
//
// An empty file.tmp stays behind. Programs that copy a folder in use, such as cp -r, list it first, and fail if a name is gone when
// they come to it. This name is gone between two system calls only, not from each write to the next. It also keeps crashes from
// leaving more and more files.
func Write(file string, data []byte) (err error) {
	next := file + tempSuffix
	create := func() (*os.File, error) { return os.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) }
	tmp, err := create()
	if err != nil && os.Remove(next) == nil { // another user has left it
		tmp, err = create()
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
	if _, err = tmp.Write(data); err != nil {
		return err
	}
	if err = tmp.Sync(); err != nil {
		return err
	}
	if err = tmp.Close(); err != nil {
		return err
	}
	if err = os.Rename(next, file); err != nil {
		return err
	}
	_ = os.WriteFile(next, nil, 0o600) // the data is safe without it
	d, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// Remove removes a file, and what Write has left beside it.
func Remove(file string) error {
	_ = os.Remove(file + tempSuffix) // there is none if somebody else wrote the file
	return os.Remove(file)
}

// ClockIncarnation returns the incarnation of a process that starts at now and has no record of earlier ones.
func ClockIncarnation(now time.Time) uint64 { return uint64(max(now.UnixMicro(), 1)) }

// NextIncarnation returns a number above every one that this member used before:
// one more than the file holds, and at least the clock in microseconds, so that
// a member whose disk was lost still rises. The new number is on disk before it is
// returned. Without a file the clock decides.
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
			return 0, fmt.Errorf("incarnation file %s holds %q, not a number: delete it if this member's clock was never set back, and start again", file, text)
		}
		next = max(next, last+1)
	case !errors.Is(err, fs.ErrNotExist):
		return 0, fmt.Errorf("read the incarnation: %w: make the file readable, or move it away", err)
	}
	if err := Write(file, []byte(strconv.FormatUint(next, 10)+"\n")); err != nil {
		return 0, fmt.Errorf("keep the incarnation: %w", err)
	}
	return next, nil
}

package shm

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/internal/base/errlist"
)

// maxPath is the maximum length of a Unix socket path, in bytes.
const maxPath = 107

// Config configures a [Port].
type Config struct {
	Options
	// Dir is the directory for the Unix sockets of the members on this host. It is required, and is
	// created if it does not exist. It must be owned by the current user and have mode 0700.
	Dir string
}

// Validate returns an error that lists every invalid field, or nil.
func (c *Config) Validate() error {
	errs := errlist.List{onesided.Config{Options: c.Options}.Validate()}
	errs.AddIf(c.Dir == "", "Dir is empty: set it to the socket directory that the members on this host share")
	path := socketPath(c.Dir, c.Self)
	errs.AddIf(len(path) > maxPath, "Dir is too long: socket path %q has %d bytes, but the limit is %d",
		path, len(path), maxPath)

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("shm: invalid configuration: %w", err)
	}
	return nil
}

// socketPath returns the path of a member's socket in dir.
func socketPath(dir string, id fabric.MemberID) string {
	return filepath.Join(dir, fmt.Sprintf("%x.sock", uint64(id)))
}

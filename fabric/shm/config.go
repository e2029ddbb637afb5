package shm

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
)

// maxPath is what the address of a unix socket holds.
const maxPath = 107

// Config says how a port works.
type Config struct {
	Options
	// Dir is the directory where members of this host meet. It is made if it is
	// not there, belongs to this user and has mode 0700. Required.
	Dir string
}

// Validate lists all faults.
func (c *Config) Validate() error {
	errs := []error{c.Options.Validate()}
	if c.Dir == "" {
		errs = append(errs, errors.New("Dir is empty: give the directory where members of this host meet"))
	}
	if path := socketPath(c.Dir, c.Self); len(path) > maxPath {
		errs = append(errs, fmt.Errorf("Dir is too long: %q has %d bytes, a unix socket's path at most %d", path, len(path), maxPath))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("shm: bad configuration: %w", err)
	}
	return nil
}

// socketPath is where a member is met.
func socketPath(dir string, id fabric.MemberID) string {
	return filepath.Join(dir, id.String()+".sock")
}

//go:build unix

package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsTerminal reports whether file is a terminal, and not another device, such as a tape.
func IsTerminal(file *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

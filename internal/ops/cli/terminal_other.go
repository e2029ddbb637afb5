//go:build !unix

package cli

import "os"

// IsTerminal reports whether file is a terminal. On this system, any character device counts as one.
func IsTerminal(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

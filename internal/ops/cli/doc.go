// Package cli contains the process handling that the commands share: signals, error reporting, exit codes and
// progress.
package cli

// Package cli contains the process handling that raftdv and raftdv-lab share: signals, error
// reporting and exit codes.
package cli

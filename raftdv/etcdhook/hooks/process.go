package hooks

import (
	"github.com/raftdv/dv/internal/base/version"
	"github.com/raftdv/dv/internal/etcd/process"

	// This lets a program that is unaware of this module take its settings from the environment.
	_ "github.com/raftdv/dv/raftdv/etcdhook"
)

// MarkHooked records that the patched server is linked into this binary. The server calls it with
// its version during initialization.
func MarkHooked(server string) { version.SetPatchedServer(server) }

// Enabled reports whether the hooks in the patched server are active, which they are unless the mode is off.
func Enabled() bool { return process.Enabled() }

// Hook selects one of two implementations of a function for the patched server. It returns the
// second argument, raftdv's replacement, if raftdv is enabled, and otherwise the first, etcd's
// original.
func Hook[F any](stock, hook F) F {
	if Enabled() {
		return hook
	}
	return stock
}

// ChecksData reports whether the data check is on.
func ChecksData() bool { return current().Engine.DataCheck }

// BatchesRevocations reports whether the revocation of a lease must not force a commit of the database.
func BatchesRevocations() bool { return current().BatchRevocations }

// current returns the process's settings, for a hook that runs before [New]. It may parse the environment. Invalid
// settings are reported by the transport that New returns.
func current() process.Settings {
	s, _ := process.Current()
	return s
}

package version

import "sync/atomic"

var patchedServer atomic.Value // a string

// SetPatchedServer records the version of the patched etcd server that is linked into this binary.
func SetPatchedServer(version string) { patchedServer.Store(version) }

// PatchedServer returns the version of the patched etcd server in this binary. ok is false if there
// is none.
func PatchedServer() (version string, ok bool) {
	version, _ = patchedServer.Load().(string)
	return version, version != ""
}

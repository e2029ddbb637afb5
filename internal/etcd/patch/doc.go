// Package patch makes a copy of etcd's server whose peer transport can be replaced.
//
// etcd builds its rafthttp.Transport itself and offers no way to replace it, and Go's overlays do
// not apply to the module cache. [Generate] therefore copies go.etcd.io/etcd/server/v3, at the version
// that go.mod names or from its replacement, to a directory that git ignores. It then writes a copy of
// go.mod that uses that directory. The command cmd/etcd-dv-patch calls it.
//
// # Hooks
//
// The files hooks*.go list every change, with its purpose and the flag that disables it. Each hook is located
// in the syntax tree, and Generate refuses a server in which it does not find exactly the expected
// places. Code that needs the server's unexported names is in ordinary Go files below _overlay,
// which are added to the copy. They reach all other code through package raftdv/etcdhook/hooks. [WriteDiff]
// prints the result, and etcd.diff holds the edits to etcd's own files.
//
// No hook makes a type assertion, so that a change in etcd is a compile error. Where etcd hides a type
// behind an interface, the hook belongs in a constructor or a caller that still knows the type. Failing
// that, the patch adds a method to the interface, which all its implementations must then have.
//
// With --dv-mode=off the patched server executes the same statements as etcd does. The kinds of
// edits in edit.go guarantee this, and TestPatchedServerEqualsStockEtcdInModeOff checks it.
//
// # Pins
//
// A hook still matches if etcd fixes a function that the hook replaces. The files pins_*.go therefore name
// the declarations that each hook replaces or relies on, and pins.txt holds a digest of each as it was
// last reviewed. Generate fails if one differs, unless [Options.IgnorePins] is set. To show the change, it
// takes the reviewed version from the module cache, or downloads it. [AcceptPins] rewrites pins.txt.
//
// # Caching
//
// The copy is keyed by the server's version and content and by the source of this package, so a
// run with nothing to do takes a fraction of a second. Concurrent runs wait for each other, and
// every file is replaced atomically.
package patch

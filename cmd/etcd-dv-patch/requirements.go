//go:build requirements

package main

// Only the patched server imports the hooks, so go mod tidy would remove the modules that they need from an embedder's
// go.mod. It sees this import whatever the build tags are, but no build compiles it.
import _ "github.com/raftdv/dv/raftdv/etcdhook/hooks"

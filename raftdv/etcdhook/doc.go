// Package etcdhook gives a program that embeds etcd the features of etcd-dv.
//
// etcd's server has no extension point for a transport, so the program must be built with a patched
// copy of it:
//
//	go get -tool github.com/raftdv/dv/cmd/etcd-dv-patch
//	go tool etcd-dv-patch
//	go build -modfile=.build/go.mod
//
// The program calls [Configure] before it starts a server, and then uses etcd's package embed as usual.
// Configure fails in a build without the patch. docs/library/embedding.md has a complete program.
//
// Without a call of Configure, the [Settings] are read from the ETCD_DV_* environment variables, which
// also works for binaries that are unaware of this module, such as etcd's own tests. Every setting
// is available as a flag ([Settings.AddFlags]), as an environment variable ([FromEnviron]) and as a
// key in etcd's configuration file ([FromConfigFile]).
//
// The settings apply to the whole process, because etcd's configuration has no room for them. Metrics
// are in Prometheus's default registry, which is the only one that etcd serves.
package etcdhook

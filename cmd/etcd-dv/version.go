package main

import (
	"fmt"
	"io"
	"runtime"

	etcdversion "go.etcd.io/etcd/api/v3/version"

	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/base/version"
)

// printVersion prints etcd's version lines first and unchanged, because other programs parse them.
func printVersion(w io.Writer) {
	fmt.Fprintf(w, "etcd Version: %s\n", etcdversion.Version)
	fmt.Fprintf(w, "Git SHA: %s\n", etcdversion.GitSHA)
	fmt.Fprintf(w, "Go Version: %s\n", runtime.Version())
	fmt.Fprintf(w, "Go OS/Arch: %s/%s\n", runtime.GOOS, runtime.GOARCH)

	fmt.Fprintf(w, "raftdv Version: %s\n", version.Version())
	if server, ok := version.PatchedServer(); ok {
		fmt.Fprintf(w, "raftdv Hook: etcd server %s\n", server)
	} else {
		fmt.Fprintln(w, "raftdv Hook: absent (build with make build)")
	}
	if verbs.Supported {
		fmt.Fprintln(w, "raftdv RDMA: yes")
	} else {
		fmt.Fprintln(w, "raftdv RDMA: no (use etcd-dv-verbs)")
	}
}

package main

import (
	"flag"
	"testing"

	"github.com/raftdv/dv/internal/dev/released"
)

func TestReleasedFlagsRemain(t *testing.T) {
	var names []string
	new(options).flags().VisitAll(func(f *flag.Flag) { names = append(names, "etcd-dv-patch -"+f.Name) })
	released.Check(t, "../..", "etcd-dv-patch", names)
}

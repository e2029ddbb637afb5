package etcdhook

import (
	"flag"
	"testing"

	"github.com/raftdv/dv/internal/dev/released"
)

func TestReleasedFlagsRemain(t *testing.T) {
	flags := flag.NewFlagSet("etcd-dv", flag.ContinueOnError)
	new(Settings).AddFlags(flags)

	var names []string
	flags.VisitAll(func(f *flag.Flag) { names = append(names, "--"+f.Name) })
	released.Check(t, "../..", "etcd-dv", names)
}

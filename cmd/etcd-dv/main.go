package main

import (
	"fmt"
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"

	"github.com/raftdv/dv/internal/etcd/passwords"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// exitUsage is etcd's exit status for invalid flags.
const exitUsage = 2

func main() {
	if isRecovery(os.Args) {
		cli.Main(newRecoveryCmd())
		return
	}

	cl := parse(os.Args)
	switch {
	case cl.subcommand:
		// A gateway or a proxy has no peers, so there is nothing to configure.
	case cl.help:
		// etcd prints its own help below this.
		fmt.Printf("%s\n\n%s\n", recoveryUsage, etcdhook.Usage())
	case cl.version:
		printVersion(os.Stdout)
		return
	default:
		start(cl)
		passwords.AllowExtraProcessor()
	}

	etcdmain.Main(cl.etcdArgs)
}

// start applies the raftdv settings before etcd parses its own. If any are invalid, it prints all
// errors and exits.
func start(cl commandLine) {
	if err := configure(cl); err != nil {
		fmt.Fprintf(os.Stderr, "etcd-dv: not started:\n%s\n", indent(err))
		os.Exit(exitUsage)
	}
}

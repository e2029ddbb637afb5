package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/vm"
)

// The command's own exit statuses follow the conventions of timeout(1) and the shell.
const (
	exitLimit       = 124
	exitFailed      = 125
	exitUnavailable = 126
)

func main() {
	vm.Guest()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, unix.SIGTERM)
	defer stop()
	status, err := run(ctx)
	if err != nil {
		fmt.Fprintln(os.Stderr, "run:", err)
		status = exitFailed
	}
	switch {
	case errors.Is(err, guard.ErrUnavailable):
		status = exitUnavailable
	case errors.Is(err, context.DeadlineExceeded):
		status = exitLimit
	}
	os.Exit(status)
}

func run(ctx context.Context) (int, error) {
	c := vm.Config{Stdout: os.Stdout, Stderr: os.Stderr}
	flag.IntVar(&c.Hosts, "hosts", vm.DefaultHosts, "number of hosts, each with an RDMA device")
	flag.IntVar(&c.CPUs, "cpus", 0, "number of CPUs (default 2, or 1 with -counted)")
	flag.IntVar(&c.Memory, "memory", vm.DefaultMemory, "memory in megabytes, including the file system")
	flag.BoolVar(&c.Counted, "counted", false, "derive the guest's clock from the instruction count, so that host load has no effect")
	flag.StringVar(&c.Out, "out", "", "directory that receives the contents of the guest's /out")
	list := func(to *[]string) func(string) error {
		return func(s string) error { *to = append(*to, s); return nil }
	}
	flag.Func("env", "NAME=VALUE for the program; may be repeated", list(&c.Env))
	flag.Func("file", "file or directory to copy into the program's working directory; may be repeated", list(&c.Files))
	limit := flag.Duration("limit", 10*time.Minute, "time limit for the whole run")
	cflags := flag.Bool("cflags", false, "print CGO_CFLAGS for code that uses verbs, and exit")
	flag.Parse()
	if *cflags {
		flags, err := vm.CFlags(ctx)
		fmt.Println(flags)
		return 0, err
	}
	if flag.NArg() > 0 {
		c.Program, c.Args = flag.Arg(0), flag.Args()[1:]
	}
	if _, err := os.Stat("testdata"); err == nil {
		c.Files = append(c.Files, "testdata")
	}
	ctx, cancel := context.WithTimeout(ctx, *limit)
	defer cancel()
	return vm.Run(ctx, c)
}

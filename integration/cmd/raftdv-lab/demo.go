package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/demo"
	"github.com/raftdv/dv/integration/rig/load"
)

const demoHelp = `Demo starts an etcd-dv cluster on loopback in a temporary directory, writes to it, and
kills the leader with SIGKILL. It measures how long writes are unavailable, restarts the
member, and reads back every acknowledged put. It fails if a put is missing. If stock etcd
is available, the demo repeats the experiment with it for comparison. For each system it
reports the time to the next write, and the failed and slowest requests of clients that
send one request at a time. Finally it flips a bit in one member's database, and shows
that the others name that member. All processes and files are removed on exit.

The demo prints the address of a dashboard. In a terminal, it waits up to 20 s for the
dashboard to be opened before it kills the leader. Afterwards the cluster stays up until
Ctrl-C, and Enter kills the leader again. While the dashboard is open, the demo writes the
key "pulse" 20 times per second.

With --links, the demo cuts links between members instead, and compares the result with
stock etcd. This needs root, because each member runs in its own network namespace. It
first cuts the link between the leader and one follower of three members, and then reduces
four members to a chain. It fails if etcd-dv stops accepting writes, changes its leader
more than once, or loses a write.

With --sidecar, the demo compares stock etcd with and without "raftdv sidecar". It kills
the leader, stops it, and freezes its disk. Freezing the disk needs root.`

func newDemoCmd() *cobra.Command {
	var cfg demo.Config
	var links, sidecar bool
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Start a local cluster, kill its leader, and check that no acknowledged write is lost",
		Long:  demoHelp,
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Binary == "" {
				var err error
				if cfg.Binary, err = siblingBinary("etcd-dv"); err != nil {
					return err
				}
			}
			if !cmd.Flags().Changed("stock") {
				cfg.Stock, _ = siblingBinary("etcd")
			}
			if sidecar {
				tool, err := siblingBinary("raftdv")
				if err != nil {
					return err
				}
				return demo.Sidecar(cmd.Context(), cfg.Stock, tool, cfg.Members, cfg.Deadline, cmd.OutOrStdout())
			}
			if links {
				return demo.Links(cmd.Context(), demo.LinksConfig{Binary: cfg.Binary, Stock: cfg.Stock, Args: cfg.Args, Duration: cfg.Load}, cmd.OutOrStdout())
			}

			// The demo prints commands for a shell, so a leading "./" must stay.
			dir, _ := filepath.Split(os.Args[0])
			cfg.Lab = os.Args[0]
			cfg.Tool = dir + "raftdv"
			if _, err := exec.LookPath("etcdctl"); err != nil {
				cfg.Etcdctl = dir + "etcdctl"
			}
			if !cmd.Flags().Changed("stay") {
				cfg.Stay = isTerminal(os.Stdin) && isTerminal(os.Stdout)
			}
			if interactive() {
				cfg.Keys = os.Stdin
			}
			return demo.Run(cmd.Context(), cfg, cmd.OutOrStdout())
		},
	}
	f := cmd.Flags()
	f.StringVar(&cfg.Binary, "binary", "", "path of the etcd-dv or etcd binary to run (default: etcd-dv next to this binary)")
	f.DurationVar(&cfg.Deadline, "deadline", load.DefaultDeadline, "request deadline of the sequential clients that run while the leader is killed")
	f.StringVar(&cfg.Stock, "stock", "", "path of stock etcd to compare with, or empty to skip it (default: next to this binary, if present)")
	f.IntVar(&cfg.Members, "members", 3, "number of members")
	f.BoolVar(&cfg.TLS, "tls", false, "use mutual TLS for peers and clients")
	f.DurationVar(&cfg.Load, "load", 0, "how long to write before the leader is killed (default 3s)")
	f.StringArrayVar(&cfg.Args, "arg", nil, "additional argument for every member, such as --arg=--dv-mode=off; may be repeated")
	f.BoolVar(&links, "links", false, "cut links between members, each for --load (default 10s), instead of killing the leader; needs root")
	f.BoolVar(&sidecar, "sidecar", false, "demonstrate stock etcd with sidecars instead of etcd-dv")
	f.BoolVar(&cfg.Ordered, "ordered", false, "use ordered delivery, and check that all members compute the same digest of the order")
	cmd.MarkFlagsMutuallyExclusive("links", "sidecar", "ordered")
	f.StringVar(&cfg.Listen, "listen", "", "host:port of the dashboard (default: a free port on 127.0.0.1)")
	f.BoolVar(&cfg.Stay, "stay", false, "keep the cluster running until Ctrl-C (default: only in a terminal)")
	return cmd
}

// siblingBinary returns the path of the named binary in the directory that contains the running
// executable.
func siblingBinary(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(self), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("find %s: %w: build it with make build, or pass its path with a flag (see --help)", name, err)
	}
	return path, nil
}

// interactive reports whether the process is in the foreground of a terminal. A background job
// would be stopped by SIGTTIN if it read from the terminal.
func interactive() bool {
	group, err := unix.IoctlGetUint32(int(os.Stdin.Fd()), unix.TIOCGPGRP)
	return err == nil && int(group) == unix.Getpgrp() && isTerminal(os.Stdout)
}

func isTerminal(f *os.File) bool {
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

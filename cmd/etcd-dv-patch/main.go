package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/internal/dev/toolchain"
	"github.com/raftdv/dv/internal/etcd/patch"
)

// A list is a flag that may be given several times.
type list []string

func (l *list) String() string { return strings.Join(*l, ",") }

func (l *list) Set(s string) error {
	*l = append(*l, s)
	return nil
}

// options holds the values of the flags.
type options struct {
	patch.Options
	quiet      bool
	diff       bool
	edits      string
	acceptPins bool
}

// flags returns the flags that set o.
func (o *options) flags() *flag.FlagSet {
	fs := flag.NewFlagSet("etcd-dv-patch", flag.ExitOnError)
	fs.StringVar(&o.ModFile, "out", "", "module file to write (default .build/go.mod)")
	fs.Var((*list)(&o.Require), "require", "additional module@version for the module file; may be repeated")
	fs.Var((*list)(&o.Replace), "replace", "additional old=new replacement for the module file; may be repeated")
	fs.BoolVar(&o.quiet, "q", false, "print nothing unless a copy is made")
	fs.BoolVar(&o.diff, "diff", false, "print the hooks and the diff between the server and its patched copy")
	fs.StringVar(&o.edits, "edits", "", "write the hooks and the diff of etcd's own files, without the added ones, to this `file`")
	fs.BoolVar(&o.IgnorePins, "ignore-pins", false, "only warn if etcd has changed code that raftdv replaces or relies on")
	fs.BoolVar(&o.acceptPins, "accept-pins", false, "record that code as reviewed, and exit; works only in a clone of raftdv")
	return fs
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "etcd-dv-patch:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	os.Unsetenv("GOFLAGS") // GOFLAGS may select a module file other than go.mod

	var o options
	fs := o.flags()
	_ = fs.Parse(args)
	if fs.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}

	if err := locate(ctx, &o.Options); err != nil {
		return err
	}
	if o.acceptPins {
		return patch.AcceptPins(ctx, o.Root)
	}

	r, err := patch.Generate(ctx, o.Options)
	if r.Ignored != "" {
		fmt.Fprintln(os.Stderr, "etcd-dv-patch: warning:", r.Ignored)
		fmt.Fprintln(os.Stderr, "Continuing because of -ignore-pins. A fix in code that raftdv replaces has no effect.")
	}
	if err != nil {
		return err
	}

	if o.edits != "" {
		if err := writeEdits(o.edits, r); err != nil {
			return err
		}
	}
	if o.diff {
		return patch.WriteDiff(os.Stdout, r.Original, r.ServerDir)
	}
	if r.Fresh || !o.quiet {
		fmt.Printf("etcd server %s with the transport hook: %s\nuse: go build -modfile=%s\n",
			r.Version, r.ServerDir, r.ModFile)
	}
	return nil
}

func writeEdits(file string, r patch.Result) error {
	var diff bytes.Buffer
	if err := patch.WriteEdits(&diff, r.Original, r.ServerDir); err != nil {
		return err
	}
	return os.WriteFile(file, diff.Bytes(), 0o644)
}

// locate finds the main module and makes o.ModFile absolute.
func locate(ctx context.Context, o *patch.Options) error {
	out, err := toolchain.Go(ctx, "", "env", "GOMOD")
	if err != nil {
		return err
	}
	mod := strings.TrimSpace(string(out))
	if mod == "" || mod == os.DevNull {
		return errors.New("no go.mod found in this or any parent directory: run inside the module that embeds etcd")
	}
	o.Root = filepath.Dir(mod)

	if o.ModFile != "" {
		o.ModFile, err = filepath.Abs(o.ModFile)
	}
	return err
}

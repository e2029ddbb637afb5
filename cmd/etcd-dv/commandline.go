package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

const dvPrefix = "dv-"

// A commandLine is the argument list, split into the --dv-* flags and the arguments for etcd.
type commandLine struct {
	etcdArgs   []string
	subcommand bool // true for the subcommands gateway and grpc-proxy, which have no peers
	help       bool
	version    bool
	configFile string
	// listenPeerURLs is the value of etcd's --listen-peer-urls.
	listenPeerURLs string

	dvFlags []flagArg // --dv-* flags
}

// parse extracts the --dv-* flags from args. All other arguments, including invalid ones, are kept
// unchanged and in order for etcd.
func parse(args []string) commandLine {
	var cl commandLine
	if len(args) > 1 && (args[1] == "gateway" || args[1] == "grpc-proxy") {
		cl.subcommand = true
		cl.etcdArgs = args
		return cl
	}

	flags, rest := split(args[1:], etcdBools())
	cl.etcdArgs = append(cl.etcdArgs, args[0])
	for _, f := range flags {
		if strings.HasPrefix(f.name, dvPrefix) {
			cl.dvFlags = append(cl.dvFlags, f)
			continue
		}
		cl.recordEtcdFlag(f)
		cl.etcdArgs = append(cl.etcdArgs, f.raw...)
	}
	cl.etcdArgs = append(cl.etcdArgs, rest...)
	return cl
}

// applyTo applies the --dv-* flags to s. The error lists every invalid flag.
func (cl commandLine) applyTo(s *etcdhook.Settings) error {
	fs := flag.NewFlagSet("etcd-dv", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	s.AddFlags(fs)

	var errs []error
	for _, f := range cl.dvFlags {
		errs = append(errs, set(fs, f))
	}
	return errors.Join(errs...)
}

func set(fs *flag.FlagSet, f flagArg) error {
	switch {
	case fs.Lookup(f.name) == nil:
		return fmt.Errorf("--%s is unknown: see etcd-dv --help", f.name)
	case !f.hasValue:
		return fmt.Errorf("--%s needs a value: see etcd-dv --help", f.name)
	}

	if err := fs.Set(f.name, f.value); err != nil {
		return fmt.Errorf("--%s: %w", f.name, err)
	}
	return nil
}

// recordEtcdFlag records f if it is one of the etcd flags that affect etcd-dv.
func (cl *commandLine) recordEtcdFlag(f flagArg) {
	on := !f.hasValue || f.value == "true" || f.value == "1"
	switch f.name {
	case "h", "help":
		cl.help = on
	case "version":
		cl.version = on
	case "config-file":
		cl.configFile = f.value
	case "listen-peer-urls":
		cl.listenPeerURLs = f.value
	}
}

// A flagArg is a flag and its optional value, as package flag would parse them. raw holds the one
// or two original arguments.
type flagArg struct {
	name     string
	value    string
	hasValue bool
	raw      []string
}

// split parses args as package flag does, up to the first argument that is not a flag.
func split(args []string, bools map[string]bool) (flags []flagArg, rest []string) {
	for i := 0; i < len(args); i++ {
		f, ok := parseFlag(args[i])
		if !ok {
			return flags, args[i:]
		}

		// A flag that is not boolean takes the next argument, even one that begins with a dash.
		if !f.hasValue && !bools[f.name] && i+1 < len(args) {
			i++
			f.value = args[i]
			f.hasValue = true
			f.raw = append(f.raw, args[i])
		}
		flags = append(flags, f)
	}
	return flags, nil
}

func parseFlag(arg string) (flagArg, bool) {
	name, ok := strings.CutPrefix(arg, "-")
	if !ok {
		return flagArg{}, false
	}

	// One dash and two dashes mean the same.
	name = strings.TrimPrefix(name, "-")
	if name == "" || name[0] == '-' || name[0] == '=' {
		return flagArg{}, false
	}

	f := flagArg{raw: []string{arg}}
	f.name, f.value, f.hasValue = strings.Cut(name, "=")
	return f, true
}

// etcdBools returns the set of etcd's boolean flags, which do not consume the next argument.
func etcdBools() map[string]bool {
	fs := flag.NewFlagSet("etcd", flag.ContinueOnError)
	embed.NewConfig().AddFlags(fs)

	// These three are not among the flags of embed.Config.
	bools := map[string]bool{"version": true, "h": true, "help": true}
	fs.VisitAll(func(f *flag.Flag) {
		if b, ok := f.Value.(interface{ IsBoolFlag() bool }); ok && b.IsBoolFlag() {
			bools[f.Name] = true
		}
	})
	return bools
}

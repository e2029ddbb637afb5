package jepsen

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// Flags holds flags of etcd and etcd-dv. It maps each name, without the leading dashes, to its value.
type Flags map[string]string

// reservedFlags lists the flags that cannot be passed to the members, as patterns for path.Match.
var reservedFlags = []struct{ patterns, reason string }{
	{
		patterns: "name data-dir wal-dir *-urls dv-listen-udp dv-advertise-udp",
		reason:   "the test assigns their names, directories and addresses",
	},
	{patterns: "initial-cluster* discovery* force-new-cluster", reason: "the test forms the cluster"},
	{
		patterns: "*cert-file *key-file *ca-file *crl-file *auto-tls *cert-auth *cert-allowed-*",
		reason:   "the test decides on TLS and issues the certificates",
	},
	{patterns: "logger log-outputs log-format *log-rotation*", reason: "the checkers read the members' logs"},
	{patterns: "config-file", reason: "etcd would then ignore all other flags"},
	{patterns: "h help version", reason: "the members would exit at once"},
	{
		patterns: "cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer " +
			"max-retry-attempts peer-heartbeat-interval peer-election-timeout retry-interval snapshot v vv test.*",
		reason: "etcd accepts this obsolete flag, but ignores it",
	},
}

// ParseFlags parses arguments of the forms --name=value, --name value and --name, which means
// --name=true. The variables, each of the form ETCD_NAME=value, count as the flags that they stand for.
// Only a server can tell which flags exist: see [Flags.Try].
func ParseFlags(args, variables []string) (Flags, error) {
	flags := Flags{}
	var errs []error
	set := func(source, name, value string) {
		if earlier, ok := flags[name]; ok && earlier != value {
			errs = append(errs, fmt.Errorf("%s=%s contradicts --%s=%s: keep one", source, value, name, earlier))
		}
		errs = append(errs, checkReserved(source, name, value))
		flags[name] = value
	}

	for i := 0; i < len(args); i++ {
		name, value, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		if name == "" || !strings.HasPrefix(args[i], "-") {
			errs = append(errs, fmt.Errorf("%q is not a flag: write --name=value", args[i]))
			continue
		}

		switch {
		case hasValue:
		case i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			i++
			value = args[i]
		default:
			value = "true"
		}
		set("--"+name, name, value)
	}

	for _, v := range variables {
		variable, value, _ := strings.Cut(v, "=")
		name := strings.ToLower(strings.TrimPrefix(variable, cluster.EnvPrefix))
		set(variable, strings.ReplaceAll(name, "_", "-"), value)
	}
	return flags, errors.Join(errs...)
}

// checkReserved returns an error if a flag cannot be passed. The error calls the flag source.
func checkReserved(source, name, value string) error {
	hidesMessages := name == "log-level" && value != "debug" && value != "info"
	if hidesMessages {
		return fmt.Errorf("%s=%s cannot be passed, because the checkers read the logs: use info or debug",
			source, value)
	}

	remedy := "remove it"
	if strings.HasPrefix(source, cluster.EnvPrefix) {
		remedy = fmt.Sprintf(`run "unset %s"`, source)
	}

	for _, r := range reservedFlags {
		for pattern := range strings.FieldsSeq(r.patterns) {
			// The patterns are valid.
			if matches, _ := path.Match(pattern, name); matches {
				return fmt.Errorf("%s cannot be passed to the members, because %s: %s", source, r.reason, remedy)
			}
		}
	}
	return nil
}

func (f Flags) names() []string { return slices.Sorted(maps.Keys(f)) }

// Args returns the flags as --name=value, sorted by name.
func (f Flags) Args() []string {
	var args []string
	for _, name := range f.names() {
		args = append(args, "--"+name+"="+f[name])
	}
	return args
}

// String returns the flags as they are written in a shell.
func (f Flags) String() string {
	args := f.Args()
	for i, arg := range args {
		args[i] = shellQuote(arg)
	}
	return strings.Join(args, " ")
}

// Suffix returns the end of a command line of raftdv-lab that passes the flags on.
func (f Flags) Suffix() string {
	if len(f) == 0 {
		return ""
	}
	return " -- " + f.String()
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

func shellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func isDVFlag(name string) bool { return strings.HasPrefix(name, "dv-") }

// For returns the flags that the server of a transport gets. Stock etcd gets no --dv-* flags.
func (f Flags) For(transport string) Flags {
	return f.filter(func(name, _ string) bool { return transport == DV || !isDVFlag(name) })
}

// OnlyDV returns the --dv-* flags.
func (f Flags) OnlyDV() Flags { return f.filter(func(name, _ string) bool { return isDVFlag(name) }) }

func (f Flags) filter(keep func(name, value string) bool) Flags {
	kept := Flags{}
	for name, value := range f {
		if keep(name, value) {
			kept[name] = value
		}
	}
	return kept
}

// With returns the union of f and overrides.
func (f Flags) With(overrides Flags) Flags {
	all := Flags{}
	maps.Copy(all, f)
	maps.Copy(all, overrides)
	return all
}

// NeedRoaming reports whether the flags require clients that know all endpoints.
func (f Flags) NeedRoaming() bool { return f["dv-drain"] == "on" }

// NeedPeerTLS reports whether the flags require that each member has a peer certificate.
func (f Flags) NeedPeerTLS() bool { return f["dv-audit"] == "strict" }

// ExcludingStock returns the flags with which etcd-dv cannot be in a cluster with stock etcd.
func (f Flags) ExcludingStock() Flags {
	excluding := []string{"dv-audit=strict", "dv-mode=require"}
	return f.filter(func(name, value string) bool { return slices.Contains(excluding, name+"="+value) })
}

// changingSetup returns the flags that require other clients or certificates.
func (f Flags) changingSetup() Flags {
	return f.filter(func(name, value string) bool {
		one := Flags{name: value}
		return one.NeedRoaming() || one.NeedPeerTLS()
	})
}

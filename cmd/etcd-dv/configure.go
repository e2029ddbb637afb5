package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/raftdv/dv/internal/etcd/environ"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// configure passes the settings to etcdhook. The error lists every problem.
func configure(cl commandLine) error {
	s, err := settings(cl)
	s.DropTransferRequests()
	s.PlaceLeader()

	// Configure is called even after an error, so that the operator sees all problems at once.
	return errors.Join(err, etcdhook.Configure(s))
}

// settings reads the raftdv settings. As in etcd, a configuration file overrides all flags and
// environment variables.
func settings(cl commandLine) (etcdhook.Settings, error) {
	s, variables, envErr := takeEnviron()

	path := cmp.Or(cl.configFile, os.Getenv("ETCD_CONFIG_FILE"))
	if path == "" {
		err := errors.Join(envErr, checkConflicts(cl, variables), cl.applyTo(&s))
		s.SetPeerListener(cmp.Or(cl.listenPeerURLs, os.Getenv("ETCD_LISTEN_PEER_URLS"), embed.DefaultListenPeerURLs))
		return s, err
	}

	warnIgnored(cl, variables, path)
	text, err := os.ReadFile(path)
	if err != nil {
		return etcdhook.Settings{}, nil // etcd reports the unreadable file and exits
	}
	s, err = etcdhook.FromConfigFile(text)
	if err != nil {
		err = fmt.Errorf("--config-file %s: %w", path, err)
	}

	// This has no effect if the file names the listeners.
	s.SetPeerListener(embed.DefaultListenPeerURLs)
	return s, err
}

// takeEnviron reads the ETCD_DV_* variables and unsets them, because etcd warns about every ETCD_*
// variable that it does not know. Those of a Kubernetes Service are left to that warning.
func takeEnviron() (s etcdhook.Settings, variables []string, err error) {
	s, err = etcdhook.FromEnviron()
	for _, kv := range os.Environ() {
		name, _, _ := strings.Cut(kv, "=")
		if strings.HasPrefix(name, environ.Prefix) && !environ.IsForService(name) {
			variables = append(variables, name)
			os.Unsetenv(name)
		}
	}
	return s, variables, err
}

// checkConflicts rejects a setting that is given both as a flag and as an environment variable, as
// etcd does.
func checkConflicts(cl commandLine, variables []string) error {
	var errs []error
	for _, f := range cl.dvFlags {
		if v := environ.ForFlag(f.name); slices.Contains(variables, v) {
			errs = append(errs, fmt.Errorf("--%s and %s are both set: drop one", f.name, v))
		}
	}
	return errors.Join(errs...)
}

func warnIgnored(cl commandLine, variables []string, path string) {
	ignored := slices.Clone(variables)
	for _, f := range cl.dvFlags {
		ignored = append(ignored, "--"+f.name)
	}
	if len(ignored) > 0 {
		fmt.Fprintf(os.Stderr, "etcd-dv: warning: the configuration file %s is used, so these settings are ignored: %s\n",
			path, strings.Join(ignored, ", "))
	}
}

// indent formats joined errors as a list with one item per error.
func indent(err error) string {
	var items []string
	for _, e := range flatten(err) {
		items = append(items, "  - "+strings.ReplaceAll(e.Error(), "\n", "\n    "))
	}
	return strings.Join(items, "\n")
}

func flatten(err error) []error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return []error{err}
	}

	var all []error
	for _, e := range joined.Unwrap() {
		all = append(all, flatten(e)...)
	}
	return all
}

package sidecar

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"sigs.k8s.io/yaml"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Settings maps the names of etcd's flags to their values. Paths are in the file system of the etcd
// process.
type Settings map[string]string

// skipSANFlag disables the check of a peer's certificate against its address. oldSkipSANFlag is its
// name in etcd 3.5.
const (
	skipSANFlag    = "peer-skip-client-san-verification"
	oldSkipSANFlag = "experimental-" + skipSANFlag
)

// defaults holds etcd's default for each flag that the sidecar reads. The boolean flags are those
// with the default "false".
var defaults = Settings{
	"name":             "default",
	"config-file":      "",
	"election-timeout": "1000",

	"listen-peer-urls":        "http://localhost:2380",
	"listen-client-urls":      "http://localhost:2379",
	"listen-client-http-urls": "",
	"listen-metrics-urls":     "",

	"cert-file":       "",
	"key-file":        "",
	"trusted-ca-file": "",

	"peer-cert-file":             "",
	"peer-key-file":              "",
	"peer-client-cert-file":      "",
	"peer-client-key-file":       "",
	"peer-trusted-ca-file":       "",
	"peer-cert-allowed-cn":       "",
	"peer-cert-allowed-hostname": "",
	"peer-crl-file":              "",
	"tls-max-version":            "",

	"peer-client-cert-auth": "false",
	skipSANFlag:             "false",
	oldSkipSANFlag:          "false",
}

func (s Settings) get(name string) string { return cmp.Or(s[name], defaults[name]) }

// enabled reports whether a boolean flag is true.
func (s Settings) enabled(name string) bool {
	on, _ := strconv.ParseBool(s.get(name)) // etcd does not start with an invalid value.
	return on
}

// FromFlags parses etcd's command line and environment. As in etcd, a configuration file overrides
// both. within translates a path of the etcd process into a path of this process, and may be nil.
func FromFlags(args, env []string, within func(string) string) (Settings, error) {
	s := Settings{}
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		if name, ok := strings.CutPrefix(name, "ETCD_"); ok {
			s.set(strings.ToLower(strings.ReplaceAll(name, "_", "-")), value)
		}
	}

	// Flags come second, so that they override the environment.
	for i, arg := range args {
		name, value, joined := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case joined:
		case defaults[name] == "false":
			// A boolean flag does not consume the next argument.
			value = "true"
		case i+1 < len(args):
			value = args[i+1]
		}
		if strings.HasPrefix(arg, "-") {
			s.set(name, value)
		}
	}

	file := s["config-file"]
	if file == "" {
		return s, nil
	}
	if within != nil {
		file = within(file)
	}
	return fromConfig(file)
}

func (s Settings) set(name, value string) {
	if _, matters := defaults[name]; matters {
		s[name] = value
	}
}

// readYAML uses the parser of etcd and Kubernetes, for which yes and on are true.
func readYAML(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	keepNumbers := func(d *json.Decoder) *json.Decoder {
		d.UseNumber()
		return d
	}
	if err := yaml.Unmarshal(text, v, keepNumbers); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// fromConfig reads a file in the format of etcd's --config-file, as k3s and RKE2 write it.
func fromConfig(path string) (Settings, error) {
	var file map[string]any
	if err := readYAML(path, &file); err != nil {
		return nil, err
	}

	s := Settings{}
	s.setFromFile("", file)
	return s, nil
}

// setFromFile sets the flags for a map of the file, whose keys fileFlags lists with the given prefix. etcd ignores
// the case of keys.
func (s Settings) setFromFile(prefix string, values map[string]any) {
	for key, value := range values {
		key = prefix + strings.ToLower(key)

		switch value := value.(type) {
		case nil:
		case map[string]any:
			s.setFromFile(key+".", value)
		case []any:
			s.set(fileFlags[key], strings.ReplaceAll(strings.TrimSpace(fmt.Sprintln(value...)), " ", ","))
		default:
			s.set(fileFlags[key], fmt.Sprint(value))
		}
	}
}

// fileFlags holds the flag that each key of the file stands for. etcd ignores the flags' own names for TLS files.
var fileFlags = map[string]string{
	"name":             "name",
	"election-timeout": "election-timeout",
	"tls-max-version":  "tls-max-version",
	oldSkipSANFlag:     oldSkipSANFlag,

	"listen-peer-urls":        "listen-peer-urls",
	"listen-client-urls":      "listen-client-urls",
	"listen-client-http-urls": "listen-client-http-urls",
	"listen-metrics-urls":     "listen-metrics-urls",

	"client-transport-security.cert-file":       "cert-file",
	"client-transport-security.key-file":        "key-file",
	"client-transport-security.trusted-ca-file": "trusted-ca-file",

	"peer-transport-security.cert-file":                    "peer-cert-file",
	"peer-transport-security.key-file":                     "peer-key-file",
	"peer-transport-security.client-cert-file":             "peer-client-cert-file",
	"peer-transport-security.client-key-file":              "peer-client-key-file",
	"peer-transport-security.trusted-ca-file":              "peer-trusted-ca-file",
	"peer-transport-security.allowed-cn":                   "peer-cert-allowed-cn",
	"peer-transport-security.allowed-hostname":             "peer-cert-allowed-hostname",
	"peer-transport-security.client-cert-auth":             "peer-client-cert-auth",
	"peer-transport-security.skip-client-san-verification": skipSANFlag,
}

// FromManifest reads the settings from the static pod manifest of kubeadm or RKE2. If the manifest
// refers to a configuration file, that file must be visible at the same path.
func FromManifest(path string) (Settings, error) {
	var pod struct {
		Spec struct {
			Containers []struct {
				Name    string
				Command []string
				Args    []string
				Env     []struct {
					Name  string
					Value string
				}
			}
		}
	}
	if err := readYAML(path, &pod); err != nil {
		return nil, err
	}

	for _, c := range pod.Spec.Containers {
		if c.Name == "etcd" {
			var env []string
			for _, v := range c.Env {
				env = append(env, v.Name+"="+v.Value)
			}
			return FromFlags(slices.Concat(c.Command, c.Args), env, nil)
		}
	}
	return nil, fmt.Errorf("%s has no container named etcd: "+
		"specify the manifest of etcd's static pod, or use --from-pid", path)
}

// FromPid reads the settings of a running etcd process.
func FromPid(pid int) (Settings, error) {
	args, err := os.ReadFile(procFile(pid, "cmdline"))
	env, err2 := os.ReadFile(procFile(pid, "environ"))
	if err := cmp.Or(err, err2); err != nil {
		return nil, fmt.Errorf("read the settings of process %d: %w: %s", pid, err, processAccessHint)
	}

	within := func(path string) string { return inProcess(pid, path) }
	return FromFlags(strings.Split(string(args), "\x00"), strings.Split(string(env), "\x00"), within)
}

// Find reads the settings of the only etcd process on this host that belongs to one of owners. If
// there are several, the error lists them.
func Find(owners []int) (Settings, error) {
	var found []Settings
	var list strings.Builder
	for _, pid := range processes() {
		name, _ := os.ReadFile(procFile(pid, "comm"))
		if string(name) != "etcd\n" && string(name) != "etcd-dv\n" {
			continue
		}
		if uid, _ := Owner(pid); !slices.Contains(owners, uid) {
			continue
		}

		s, err := FromPid(pid)
		if errors.Is(err, os.ErrPermission) {
			return nil, err
		}
		if err == nil {
			found = append(found, s)
			fmt.Fprintf(&list, "\n  --from-pid=%d  %s, peers at %s", pid, s.get("name"), s.get("listen-peer-urls"))
		}
	}

	switch len(found) {
	case 0:
		return nil, fmt.Errorf("no etcd process found for the users %v: "+
			"specify its user with --etcd-uid, or the member with --from-manifest, --from-pid, or its flags after --",
			owners)
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("this host runs %d members; select one:%s", len(found), &list)
}

func (s Settings) timer(name string) (time.Duration, error) {
	ms, err := strconv.ParseUint(s.get(name), 10, 31)
	if err != nil || ms == 0 {
		return 0, fmt.Errorf("etcd's %s is %q, which is not a positive number of milliseconds", name, s.get(name))
	}
	return time.Duration(ms) * time.Millisecond, nil
}

// peerAddress returns the address of the member's first peer listener.
func (s Settings) peerAddress() (*net.TCPAddr, error) {
	first, _, _ := strings.Cut(s.get("listen-peer-urls"), ",")
	u, err := url.Parse(first)
	if err != nil || u.Port() == "" {
		return nil, fmt.Errorf("etcd's listen-peer-urls begin with %q, which is not a URL with a host and a port",
			first)
	}
	return net.ResolveTCPAddr("tcp", u.Host)
}

// url returns a URL from the first nonempty setting among names. It prefers a loopback URL, and
// treats a wildcard address as loopback.
func (s Settings) url(names ...string) (*url.URL, error) {
	var list string
	for _, name := range names {
		list = cmp.Or(list, s.get(name))
	}

	var best *url.URL
	for text := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil {
			// The error would quote the URL, which may contain a password.
			return nil, fmt.Errorf("--endpoint, or etcd's %s, has an invalid URL", strings.Join(names, " or "))
		}
		u.User = nil // etcd ignores it, and the URL is logged.

		ip := net.ParseIP(u.Hostname())
		if ip.IsUnspecified() {
			u.Host = net.JoinHostPort("127.0.0.1", u.Port())
		}
		if best == nil || ip.IsLoopback() || ip.IsUnspecified() {
			best = u
		}
	}
	return best, nil
}

// peerTLS returns the member's peer TLS settings, with paths that are valid in this process.
func (s Settings) peerTLS(pid int) transport.TLSInfo {
	file := func(name string) string { return inProcess(pid, s[name]) }
	list := func(name string) []string { return strings.FieldsFunc(s[name], func(r rune) bool { return r == ',' }) }

	return transport.TLSInfo{
		CertFile:         file("peer-cert-file"),
		KeyFile:          file("peer-key-file"),
		TrustedCAFile:    file("peer-trusted-ca-file"),
		ClientCertFile:   file("peer-client-cert-file"),
		ClientKeyFile:    file("peer-client-key-file"),
		AllowedCNs:       list("peer-cert-allowed-cn"),
		AllowedHostnames: list("peer-cert-allowed-hostname"),

		CRLFile:             file("peer-crl-file"),
		ClientCertAuth:      s.enabled("peer-client-cert-auth"),
		SkipClientSANVerify: s.enabled(skipSANFlag) || s.enabled(oldSkipSANFlag),
	}
}

// checkTLSVersion returns an error if the member's peer TLS excludes the version that QUIC requires.
func (s Settings) checkTLSVersion() error {
	if s.get("peer-cert-file") == "" || s.get("tls-max-version") != string(tlsutil.TLSVersion12) {
		return nil
	}
	return errors.New("etcd's tls-max-version is TLS1.2, but sidecars communicate over QUIC, which requires " +
		"TLS 1.3 and its cipher suites: allow TLS1.3, or use etcd-dv instead of the sidecar")
}

// inProcess translates a path of the process pid, which may run in a container, into a path of this
// process. An empty path stays empty.
func inProcess(pid int, path string) string {
	switch {
	case path == "":
		return ""
	case filepath.IsAbs(path):
		return procFile(pid, "root") + path
	}
	return procFile(pid, "cwd") + "/" + path
}

package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	defaultSize         = 3
	defaultStartTimeout = time.Minute
	defaultStopTimeout  = 20 * time.Second
)

// Config describes a cluster. Binary is required; the zero value of every
// other field is its default.
type Config struct {
	// Binary is the path of the etcd or etcd-dv binary.
	Binary string
	// Dir is the directory for the cluster's files. Close removes only the files that the cluster
	// created in it. The default is a new temporary directory, which Close removes entirely.
	Dir string
	// Size is the number of members. Default 3.
	Size int
	// TLS enables mutual TLS for peers and clients, with a CA that is generated for this cluster.
	TLS bool
	// PeerTLS enables mutual TLS for peers even if clients use none, and gives every member a certificate
	// that fits no other. A member without a Placement.Host gets a loopback address of its own.
	PeerTLS bool
	// SplitHTTP gives each member a port for --listen-client-http-urls. It excludes Placement.Socket.
	SplitHTTP bool
	// Dial, if not nil, opens the TCP connections of the cluster's clients.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Args are appended to the arguments of every member.
	Args []string
	// Env is added to the environment of every member. ETCD_* variables of
	// this process are not passed on, and the first call of New says so on standard error.
	Env map[string]string
	// Placement returns where member i runs, given its zero-based index and its directory. By default,
	// members run directly on loopback. With TLS, each member that has a Host gets its own
	// certificate.
	Placement func(i int, dir string) (Placement, error)
	// Sidecar, if not nil, is the command line of a "raftdv sidecar" process to run next to each
	// member. The member's flags are appended to it. The sidecar keeps running when the member
	// restarts.
	Sidecar []string
	// StartTimeout bounds how long a member may take to become ready. Default 1m.
	StartTimeout time.Duration
	// StopTimeout is how long a member may take to stop before it is killed.
	// Default 20s.
	StopTimeout time.Duration
}

// A Placement describes where and how a member runs. The zero value runs it on loopback.
type Placement struct {
	// Host is the address in the member's URLs. Default 127.0.0.1.
	Host string
	// Command is a wrapper that is prepended to the member's command line. It must exec the member,
	// so that the process ID stays the same.
	Command []string
	// Socket, if set, is the path of a Unix socket on which the member serves clients, so that they
	// do not depend on its network.
	Socket string
	// Binary, if set, overrides Config.Binary.
	Binary string
	// BinaryArgs holds arguments by the path of a binary. The member gets them while it runs that binary.
	BinaryArgs map[string][]string
	// Args are appended to the member's arguments, after Config.Args and BinaryArgs.
	Args []string
	// Prepare is called before each start, on an OS thread that is used only to start this process.
	// The process inherits any changes that Prepare makes to the thread.
	Prepare func() error
}

func (p Placement) host() string { return cmp.Or(p.Host, "127.0.0.1") }

func (c Config) withDefaults() Config {
	if c.Size == 0 {
		c.Size = defaultSize
	}
	if c.StartTimeout == 0 {
		c.StartTimeout = defaultStartTimeout
	}
	if c.StopTimeout == 0 {
		c.StopTimeout = defaultStopTimeout
	}
	return c
}

// Validate reports all errors in the configuration.
func (c Config) Validate() error {
	var errs []error
	if info, err := os.Stat(c.Binary); err != nil {
		errs = append(errs, fmt.Errorf("invalid Binary: %w: build it first (make build)", err))
	} else if info.IsDir() || info.Mode()&0o111 == 0 {
		errs = append(errs, fmt.Errorf("invalid Binary %s: not an executable file", c.Binary))
	}
	if c.Size < 0 {
		errs = append(errs, fmt.Errorf("invalid cluster size: Size is %d, must be 1 or more", c.Size))
	}
	if c.StartTimeout < 0 || c.StopTimeout < 0 {
		errs = append(errs, errors.New("StartTimeout and StopTimeout must not be negative: use 0 for the default"))
	}
	return errors.Join(errs...)
}

// environ returns this process's environment without ETCD_* variables, plus the variables in add.
func environ(add map[string]string) []string {
	env := slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, EnvPrefix)
	})
	for _, k := range slices.Sorted(maps.Keys(add)) {
		env = append(env, k+"="+add[k])
	}
	return env
}

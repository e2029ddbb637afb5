package etcdhook

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/etcd/environ"
	"github.com/raftdv/dv/internal/transport"
)

const (
	flagPrefix = "dv-"
	// numberArg is the argument of the numeric options.
	numberArg = "number"
)

// An option describes one setting. name is its key in the configuration file. The flag is --dv-name
// and the environment variable is ETCD_DV_NAME.
type option struct {
	name string
	arg  string // the kind of value, or the valid values separated by "|"
	def  string // the default, as the help text shows it
	help string
	set  func(*Settings, string) error
}

func (o option) flag() string { return flagPrefix + o.name }
func (o option) env() string  { return environ.ForFlag(o.flag()) }

// acceptsOn reports whether "on" is one of the option's values.
func (o option) acceptsOn() bool { return slices.Contains(strings.Split(o.arg, "|"), string(SwitchOn)) }

// defaults holds the values that the help text shows.
var defaults = Settings{}.withDefaults()

var options = []option{
	{
		name: "mode",
		arg:  "auto|require|off",
		def:  string(ModeAuto),
		help: "auto: use the raftdv transport with peers that support it and rafthttp with the others; require: " +
			"use rafthttp only with a peer that does not know this member yet; off: behave as stock etcd.",
		set: func(s *Settings, v string) error { return setString(&s.Mode, v) },
	},
	{
		name: "disable",
		arg:  "list",
		help: "Comma-separated features to turn off: any of " + joinList(knownFeatures) + ".",
		set: func(s *Settings, v string) error {
			// A repeated flag adds to the list. Replacing it would silently turn features on again.
			if v != "" {
				s.Disable = append(s.Disable, splitList[Feature](v)...)
			}
			return nil
		},
	},
	{
		name: "fabrics",
		arg:  "list",
		def:  strings.Join(mesh.Config{}.WithDefaults().Fabrics, ","),
		help: "Comma-separated fabrics to use, in order of preference: any of " +
			strings.Join(knownFabrics, ", ") +
			" (shm comes first by default if dv-shm-dir is set).",
		set: func(s *Settings, v string) error {
			s.Fabrics = splitList[string](v)
			return nil
		},
	},
	{
		name: "listen-udp",
		arg:  "host:port",
		help: "Address that the udp fabric binds (default: host and port of a peer listener).",
		set:  func(s *Settings, v string) error { return setString(&s.ListenUDP, v) },
	},
	{
		name: "advertise-udp",
		arg:  "host:port",
		help: "Address that peers send to, behind NAT or in containers (default: as bound).",
		set:  func(s *Settings, v string) error { return setString(&s.AdvertiseUDP, v) },
	},
	{
		name: "priority",
		arg:  numberArg,
		def:  "0",
		help: "Socket priority (SO_PRIORITY) of the traffic to peers except snapshots, for queueing disciplines " +
			"such as taprio: 1 to 6, or up to 15 with CAP_NET_ADMIN; 0 leaves it unset.",
		set: func(s *Settings, v string) error { return setNumber(&s.Priority, v) },
	},
	{
		name: "shm-dir",
		arg:  "path",
		help: "Directory through which members on the same host, running as the same user, set up shared memory " +
			"(default: no shared memory).",
		set: func(s *Settings, v string) error { return setString(&s.ShmDir, v) },
	},
	{
		name: "rdma",
		arg:  "settings",
		help: "RDMA device and options of the verbs fabric, such as device=mlx5_0,gid=3,traffic-class=106 " +
			"(default: the device with the address of the peer URL).",
		set: func(s *Settings, v string) (err error) {
			s.RDMA, err = verbs.ParseDevice(v)
			return err
		},
	},
	{
		name: "elections",
		arg:  "off|observe|on",
		def:  string(defaults.Elections),
		help: "on: a majority selects one candidate, so elections take at most three rounds, if all voters run " +
			"etcd-dv; observe: only report what would be done; off: use raft's own elections.",
		set: func(s *Settings, v string) error { return setString(&s.Elections, v) },
	},
	{
		name: "suspect-after",
		arg:  "duration",
		help: "How long the leader may be silent before it is suspected, at least " + transport.MinSuspectAfter.String() +
			"; a leader whose process has exited is always replaced immediately (default: " +
			transport.MinSuspectAfter.String() +
			", but raft's own timers decide if election-timeout is above 1000).",
		set: func(s *Settings, v string) error { return setDuration(&s.SuspectAfter, v) },
	},
	{
		name: "leader-priority",
		arg:  numberArg,
		def:  "0",
		help: "Preference for this member as the leader, from -100 to 100. The healthy member with the highest " +
			"priority leads; among equals, leadership moves only to one that is clearly nearer to a majority.",
		set: func(s *Settings, v string) error { return setNumber(&s.LeaderPriority, v) },
	},
	{
		name: "delivery",
		arg:  "direct|ordered",
		def:  transport.DeliveryDirect.String(),
		help: "direct: each raft message is sent straight to its destination; ordered: members run views and " +
			"deliver appends, vote requests and leadership transfers in one global order, which raftdv trace " +
			"shows. It must be set on all voters.",
		set: func(s *Settings, v string) error { return setString(&s.Delivery, v) },
	},
	{
		name: "early-answers",
		arg:  "on|off",
		def:  string(defaults.EarlyAnswers),
		help: "on: a follower acknowledges a write a round trip sooner, before the leader knows that it is " +
			"committed, so recovering from a lone leader needs a special procedure; it must be set on all voters. " +
			"off: a write is acknowledged once the leader has committed it, as in stock etcd.",
		set: func(s *Settings, v string) error { return setString(&s.EarlyAnswers, v) },
	},
	{
		name: "revision-index",
		arg:  "on|off",
		def:  string(defaults.RevisionIndex),
		help: "on: this member records the cluster's revision once a second, so that raftdv revision can find " +
			"the revision at a past time.",
		set: func(s *Settings, v string) error { return setString(&s.RevisionIndex, v) },
	},
	{
		name: "drain",
		arg:  "on|off",
		def:  string(defaults.Drain),
		help: "on: an impaired member refuses clientv3's requests and ends its streams, so that they continue at " +
			"another member, which requires that every client knows several endpoints; off: clients wait.",
		set: func(s *Settings, v string) error { return setString(&s.Drain, v) },
	},
	{
		name: "audit",
		arg:  "on|strict|off",
		def:  string(defaults.Audit),
		help: "on: members compare their logs, sign their votes and entries, and report a fork or a member " +
			"that equivocates; strict: this member also accepts only entries that their leader has signed, " +
			"which needs etcd-dv and a peer certificate of its own at every voter; off: this member neither " +
			"signs nor compares.",
		set: func(s *Settings, v string) error { return setString(&s.Audit, v) },
	},
	{
		name: "control-timeout",
		arg:  "duration",
		help: "How long a peer URL may be silent before udp, shm and verbs are suspended for that peer " +
			"(default: as long as the leader may be silent, but at least 1s and at most 4s).",
		set: func(s *Settings, v string) error { return setDuration(&s.ControlTimeout, v) },
	},
}

// setString stores a value that needs no parsing. [Settings.Validate] checks it.
func setString[T ~string](field *T, v string) error {
	*field = T(v)
	return nil
}

func splitList[T ~string](v string) []T {
	var out []T
	for f := range strings.SplitSeq(v, ",") {
		out = append(out, T(strings.TrimSpace(f)))
	}
	return out
}

func joinList[T ~string](list []T) string {
	var names []string
	for _, name := range list {
		names = append(names, string(name))
	}
	return strings.Join(names, ", ")
}

func setNumber(n *int, v string) error {
	parsed, err := strconv.Atoi(v)
	if err != nil {
		return fmt.Errorf("%q is not an integer", v)
	}
	*n = parsed
	return nil
}

func setDuration(d *time.Duration, v string) error {
	parsed, err := time.ParseDuration(v)
	if err != nil {
		return fmt.Errorf("%q is not a duration: use a value such as 1s or 500ms", v)
	}

	// A zero field would silently select the default.
	if parsed == 0 {
		return errors.New("the duration must not be 0: omit the setting to use the default")
	}

	*d = parsed
	return nil
}

// AddFlags registers every setting as --dv-NAME.
func (s *Settings) AddFlags(fs *flag.FlagSet) {
	for _, o := range options {
		fs.Func(o.flag(), o.help, func(v string) error { return o.set(s, v) })
	}
}

// Usage returns the help text for the flags, in the format of etcd's own help.
func Usage() string {
	var b strings.Builder
	b.WriteString("Raftdv (peer transport):\n")
	for _, o := range options {
		fmt.Fprintf(&b, "  --%s '%s'\n    %s (%s)\n", o.flag(), o.def, o.help, o.arg)
	}
	return b.String()
}

// FromEnviron reads the ETCD_DV_* variables. The error lists every variable
// that is unknown or cannot be parsed, except those that Kubernetes sets for a Service.
func FromEnviron() (Settings, error) {
	var s Settings
	var errs []error
	for _, kv := range os.Environ() {
		// As in etcd, an empty variable counts as unset.
		name, value, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, environ.Prefix) || value == "" || environ.IsForService(name) {
			continue
		}

		if err := s.setBy(option.env, name, value); err != nil {
			errs = append(errs, err)
		}
	}
	return s, errors.Join(errs...)
}

// setBy looks up the option with the given name and sets its value. The function key maps an option
// to its name, for example as a flag or an environment variable.
func (s *Settings) setBy(key func(option) string, name, value string) error {
	var known []string
	for _, o := range options {
		if key(o) == name {
			if err := o.set(s, value); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		}
		known = append(known, key(o))
	}
	return fmt.Errorf("%s is unknown: use any of %s", name, strings.Join(known, ", "))
}

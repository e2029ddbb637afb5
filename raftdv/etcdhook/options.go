package etcdhook

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	yaml "go.yaml.in/yaml/v2"

	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/raftdv"
)

const (
	flagPrefix = "dv-"
	// EnvPrefix starts the name of every variable that this package reads.
	EnvPrefix = "ETCD_DV_"
	// The options that can be on.
	auditName       = "audit"
	electionsName   = "elections"
	relaysName      = "relays"
	quorumReadsName = "quorum-reads"
	earlyCommitName = "early-commit"
	retryName       = "retry"
	// priorityName is the option that is a number.
	priorityName = "udp-priority"
	// fileKey is the top-level key of the configuration file.
	fileKey = "dv"
	// listenKey is etcd's own.
	listenKey = "listen-peer-urls"
)

// An option is one setting under its name in the configuration file; its flag
// is dv-name, its variable ETCD_DV_NAME.
type option struct {
	name, arg, def, help string
	set                  func(*Settings, string) error
}

func (o option) flag() string { return flagPrefix + o.name }
func (o option) env() string  { return FlagToEnv(o.flag()) }

var options = []option{
	{"mode", "auto|require|off", string(ModeAuto),
		"auto: use the fabrics where a peer has them and rafthttp elsewhere; require: never fall back to rafthttp, but towards a member that does not know this one yet; off: plain rafthttp.",
		func(s *Settings, v string) error { s.Mode = Mode(v); return nil }},
	{"fabrics", "list", strings.Join(raftdv.DefaultFabrics(""), ","),
		"Fabrics to use, in order of preference, separated by commas: any of " + strings.Join(knownFabrics, ", ") + " (shm comes first by default if dv-shm-dir is set).",
		func(s *Settings, v string) error { s.Fabrics = splitList(v); return nil }},
	{"listen-udp", "host:port", "",
		"Address that the udp fabric binds (default: host and port of the first peer listener).",
		func(s *Settings, v string) error { s.ListenUDP = v; return nil }},
	{"advertise-udp", "host:port", "",
		"Address that peers send to, behind NAT or in containers (default: as bound).",
		func(s *Settings, v string) error { s.AdvertiseUDP = v; return nil }},
	{priorityName, "number", "0",
		"Priority of the udp fabric's datagrams (SO_PRIORITY), by which a queueing discipline like taprio schedules them: up to 6, with CAP_NET_ADMIN up to 15; 0: no mark.",
		func(s *Settings, v string) error { return setNumber(&s.UDPPriority, v) }},
	{"shm-dir", "path", "",
		"Directory where members of this host and user meet that use shared memory with each other (default: no shared memory).",
		func(s *Settings, v string) error { s.ShmDir = v; return nil }},
	{"rdma", "settings", "",
		"RDMA device of the verbs fabric, and how it is used, like device=mlx5_0,gid=3,traffic-class=106 (default: the device with the address of the peer URL).",
		func(s *Settings, v string) (err error) { s.RDMA, err = verbs.ParseDevice(v); return err }},
	{"liveness", "peer-url|fabric", string(LivenessPeerURL),
		"peer-url: use a side fabric only while the advertised peer URL answers; fabric: trust a fabric whose address was given.",
		func(s *Settings, v string) error { s.Liveness = Liveness(v); return nil }},
	{electionsName, "off|observe|on", string(defaultElections),
		"on: elections are arbitrated and end in at most three rounds, while all voters have this transport; observe: only say what would be done; off: raft's own.",
		func(s *Settings, v string) error { s.Elections = Elections(v); return nil }},
	{"suspect-after", "duration", "",
		"Silence after which the leader is suspected, at least " + raftdv.MinSuspectAfter.String() + "; a leader whose process has ended is always replaced at once (default: " +
			raftdv.MinSuspectAfter.String() + ", but raft's own timers decide if election-timeout is above 1000).",
		func(s *Settings, v string) error { return setDuration(&s.SuspectAfter, v) }},
	{"delivery", "direct|ordered", raftdv.DeliveryDirect.String(),
		"direct: each raft message is sent straight to its destination; ordered: members run views and deliver raft messages in one global order, which makes writes slower and must be set on all voters.",
		func(s *Settings, v string) error { s.Delivery = v; return nil }},
	{relaysName, "on|off", string(SwitchOn),
		"on: members that cannot reach each other do so by way of members that can; off: they do not, and this one passes on nothing.",
		func(s *Settings, v string) error { s.Relays = Switch(v); return nil }},
	{retryName, "on|off", string(SwitchOn),
		"on: a request that is lost in a change of leader is retried in the server, and a write is applied exactly once; off: it fails or times out, as in etcd.",
		func(s *Settings, v string) error { s.Retry = Switch(v); return nil }},
	{quorumReadsName, "on|off", string(SwitchOn),
		"on: a follower serves a linearizable read after one round trip to a majority; off: it asks the leader, as etcd does.",
		func(s *Settings, v string) error { s.QuorumReads = Switch(v); return nil }},
	{earlyCommitName, "on|off", string(SwitchOff),
		"on: a write through a follower takes one round trip instead of two, if all voters have this enabled. Recommended for distant members.",
		func(s *Settings, v string) error { s.EarlyCommit = Switch(v); return nil }},
	{"rollback", "detect|recover|off", string(RollbackDetect),
		"detect: name a member whose data directory was rolled back, which exits if it cannot continue with correct data; recover: also bring it up to date, at the cost of waiting for peers at every start; off: as in etcd.",
		func(s *Settings, v string) error { s.Rollback = Rollback(v); return nil }},
	{auditName, "on|off", string(SwitchOn),
		"on: members sign how they vote and what their logs have, and name one that tells others different things; off: this one neither signs nor checks.",
		func(s *Settings, v string) error { s.Audit = Switch(v); return nil }},
	{"exposed", "report|quarantine", string(ExposedReport),
		"report: a member that there is evidence against is named in log, status and metrics; hold: it also neither leads nor votes, while a majority with this setting does without it.",
		func(s *Settings, v string) error { s.Exposed = Exposed(v); return nil }},
	{"heartbeat", "duration", defaultHeartbeat.String(),
		"Interval between heartbeats of the transport for a second after a suspicion, an election message or an ordered message.",
		func(s *Settings, v string) error { return setDuration(&s.Heartbeat, v) }},
	{"control-timeout", "duration", defaultControlTimeout.String(),
		"Silence of the peer URL after which side fabrics are given up.",
		func(s *Settings, v string) error { return setDuration(&s.ControlTimeout, v) }},
}

func splitList(v string) []string {
	var out []string
	for f := range strings.SplitSeq(v, ",") {
		out = append(out, strings.TrimSpace(f))
	}
	return out
}

func setNumber(n *int, v string) error {
	parsed, err := strconv.Atoi(v)
	if err != nil {
		return fmt.Errorf("%q is no whole number: write it like 3", v)
	}
	*n = parsed
	return nil
}

func setDuration(d *time.Duration, v string) error {
	parsed, err := time.ParseDuration(v)
	if err != nil {
		return fmt.Errorf("%q is no duration: write it like 1s or 500ms", v)
	}
	if parsed == 0 {
		return errors.New("0 stands for nothing here: leave it out for the default")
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

// Usage describes the flags the way etcd describes its own.
func Usage() string {
	var b strings.Builder
	b.WriteString("Raftdv (peer transport):\n")
	for _, o := range options {
		fmt.Fprintf(&b, "  --%s '%s'\n    %s (%s)\n", o.flag(), o.def, o.help, o.arg)
	}
	return b.String()
}

// FlagToEnv names the variable that a flag has.
func FlagToEnv(name string) string {
	return "ETCD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// FromEnviron reads the ETCD_DV_* variables. The error lists every variable
// that is unknown or cannot be parsed.
func FromEnviron() (Settings, error) {
	var s Settings
	var errs []error
	for _, kv := range os.Environ() {
		name, value, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, EnvPrefix) || value == "" {
			continue
		}
		if err := s.setBy(option.env, name, value); err != nil {
			errs = append(errs, explainService(name, err))
		}
	}
	return s, errors.Join(errs...)
}

// serviceVariable matches what Kubernetes puts into the environment for a
// Service whose name begins with etcd-dv.
var serviceVariable = regexp.MustCompile("^" + EnvPrefix + `(\w+_)?(SERVICE_HOST|SERVICE_PORT|PORT)(_\w+)?$`)

// explainService says where a variable comes from that nobody has set.
func explainService(name string, err error) error {
	if !serviceVariable.MatchString(name) {
		return err
	}
	return fmt.Errorf("%w; Kubernetes makes this of a Service whose name begins with etcd-dv: set enableServiceLinks: false in the pod", err)
}

// setBy sets the option that is called name in the spelling of key.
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

// FromConfigFile reads the top-level dv map of etcd's configuration file,
// strictly: an unknown or repeated key is a fault, and all faults are listed.
// Of the rest of the file, which is etcd's, only listen-peer-urls is looked at.
func FromConfigFile(text []byte) (Settings, error) {
	var s Settings
	var file yaml.MapSlice
	if err := yaml.Unmarshal(text, &file); err != nil {
		return s, fmt.Errorf("parse: %w", err)
	}
	var errs []error
	seen := map[string]bool{}
	for _, top := range file {
		if urls, ok := top.Value.(string); ok && top.Key == listenKey {
			s.SetPeerListener(urls)
		}
		if key, ok := top.Key.(string); ok && strings.HasPrefix(key, flagPrefix) {
			errs = append(errs, fmt.Errorf("%s is a flag, not a key of the file: write it as %s in the map %s", key, strings.TrimPrefix(key, flagPrefix), fileKey))
		}
		if top.Key != fileKey || top.Value == nil {
			continue
		}
		settings, ok := top.Value.(yaml.MapSlice)
		if !ok {
			errs = append(errs, fmt.Errorf("%s: is %T: write a map of settings", fileKey, top.Value))
		}
		for _, item := range settings {
			errs = append(errs, s.setFromFile(item, seen))
		}
	}
	return s, errors.Join(errs...)
}

func (s *Settings) setFromFile(item yaml.MapItem, seen map[string]bool) error {
	name, ok := item.Key.(string)
	if !ok {
		return fmt.Errorf("%s: key %v is no name", fileKey, item.Key)
	}
	full := fileKey + "." + name
	if seen[name] {
		return fmt.Errorf("%s is given twice: keep one", full)
	}
	seen[name] = true
	value, err := scalar(name, item.Value)
	if err != nil && slices.ContainsFunc(options, func(o option) bool { return o.name == name }) { // setBy reports an unknown name
		return fmt.Errorf("%s: %w", full, err)
	}
	return s.setBy(func(o option) string { return fileKey + "." + o.name }, full, value)
}

// scalar turns a YAML value into the text that a flag would have. false is
// what YAML makes of a bare off, true of a bare on.
func scalar(name string, v any) (string, error) {
	switch v := v.(type) {
	case string:
		return v, nil
	case int:
		if name == priorityName {
			return strconv.Itoa(v), nil
		}
	case bool:
		switch {
		case !v:
			return string(ModeOff), nil
		case slices.Contains([]string{auditName, electionsName, relaysName, quorumReadsName, earlyCommitName, retryName}, name):
			return string(SwitchOn), nil
		}
	case []any:
		var parts []string
		for _, e := range v {
			text, ok := e.(string)
			if !ok {
				return "", fmt.Errorf("list element %v is no text: put it in quotes", e)
			}
			parts = append(parts, text)
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("value %v is %T: write text (durations with their unit, like 1s)", v, v)
}

package etcdhook

import (
	"flag"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/etcd/environ"
)

// allSettings has a nonzero value in every exported field.
var allSettings = Settings{
	Disable:        []Feature{Relays, Retry, QuorumReads, LeaderTransfer, RollbackDetection},
	Mode:           ModeRequire,
	Fabrics:        []string{"stream", "shm", "verbs", "udp"},
	ListenUDP:      "127.0.0.1:1",
	AdvertiseUDP:   "127.0.0.1:2",
	ShmDir:         "/run/dv",
	RDMA:           verbs.Device{Name: "mlx5_0", TrafficClass: 106, Peers: 9},
	Elections:      ElectionsObserve,
	ControlTimeout: 2 * time.Second,
	Delivery:       "ordered",
	Drain:          SwitchOn,
	Audit:          SwitchOn,
	Priority:       3,
	SuspectAfter:   200 * time.Millisecond,
	LeaderPriority: -7,
	RevisionIndex:  SwitchOn,
	EarlyAnswers:   SwitchOn,
}

var allSettingsByName = map[string]string{
	"disable":         "relays, retry,quorum-reads,leader-transfer, rollback-detection",
	"mode":            "require",
	"fabrics":         "stream, shm, verbs, udp",
	"listen-udp":      "127.0.0.1:1",
	"advertise-udp":   "127.0.0.1:2",
	"shm-dir":         "/run/dv",
	"rdma":            "device=mlx5_0,traffic-class=106,peers=9",
	"elections":       "observe",
	"control-timeout": "2s",
	"delivery":        "ordered",
	"drain":           "on",
	"audit":           "on",
	"priority":        "3",
	"suspect-after":   "200ms",
	"leader-priority": "-7",
	"revision-index":  "on",
	"early-answers":   "on",
}

// A field without an option could not be set by users, and the other tests would not notice.
func TestEverySettingsFieldHasAFlag(t *testing.T) {
	n := 0
	for field, v := range reflect.ValueOf(allSettings).Fields() {
		if !field.IsExported() {
			continue // Unexported fields come from etcd's own settings.
		}
		n++
		if v.IsZero() {
			t.Errorf("%s is not set in the tests", field.Name)
		}
	}
	if len(options) != n || len(allSettingsByName) != n {
		t.Errorf("%d fields, %d options, %d in the tests", n, len(options), len(allSettingsByName))
	}
}

func TestAddFlagsSetsEveryField(t *testing.T) {
	var s Settings
	fs := flag.NewFlagSet("", flag.ContinueOnError)
	s.AddFlags(fs)
	var args []string
	for name, v := range allSettingsByName {
		args = append(args, "--dv-"+name, v)
	}
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(s, allSettings) {
		t.Errorf("got %+v, want %+v", s, allSettings)
	}
	fs.SetOutput(io.Discard)
	for _, bad := range []string{"1", "0s", "soon"} {
		if err := fs.Parse([]string{"--dv-control-timeout=" + bad}); err == nil {
			t.Errorf("--dv-control-timeout=%s was accepted", bad)
		}
	}
}

func TestUsageNamesEveryFlag(t *testing.T) {
	u := Usage()
	for name := range allSettingsByName {
		if !strings.Contains(u, "  --dv-"+name+" '") {
			t.Errorf("no --dv-%s in:\n%s", name, u)
		}
	}
}

func TestFromEnvironReadsEverySetting(t *testing.T) {
	for name, v := range allSettingsByName {
		t.Setenv(environ.ForFlag("dv-"+name), v)
	}
	t.Setenv("ETCD_NAME", "not ours")
	s, err := FromEnviron()
	if err != nil || !reflect.DeepEqual(s, allSettings) {
		t.Errorf("got %+v, %v, want %+v", s, err, allSettings)
	}
	t.Setenv("ETCD_DV_MODE", "") // as in etcd, an empty variable counts as unset
	if s, err = FromEnviron(); err != nil || s.Mode != "" {
		t.Errorf("an empty variable: %+v, %v", s, err)
	}
	t.Setenv("ETCD_DV_MOOD", "auto")
	t.Setenv("ETCD_DV_CONTROL_TIMEOUT", "soon")
	_, err = FromEnviron()
	for _, want := range []string{"ETCD_DV_MOOD is unknown: use any of ETCD_DV_MODE", `ETCD_DV_CONTROL_TIMEOUT: "soon" is not a duration`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in error %v", want, err)
		}
	}
}

func TestFromConfigFileReadsDVSection(t *testing.T) {
	for name, tc := range map[string]struct {
		text string
		want Settings
	}{
		"nothing": {"", Settings{}},
		"no map":  {"name: m1\ndata-dir: x\n", Settings{}},
		"empty":   {"name: m1\ndv:\n", Settings{}},
		"all": {`
name: m1
dv:
  revision-index: on
  early-answers: on
  mode: require
  disable: [relays, retry, quorum-reads, leader-transfer, rollback-detection]
  fabrics: [stream, shm, verbs, udp]
  shm-dir: /run/dv
  rdma: device=mlx5_0,traffic-class=106,peers=9
  listen-udp: 127.0.0.1:1
  advertise-udp: "127.0.0.1:2"
  priority: 3
  leader-priority: -7
  suspect-after: 200ms
  elections: observe
  delivery: ordered
  drain: on
  audit: on
  control-timeout: 2s
`, allSettings},
		"json":                        {`{"name": "m1", "dv": {"mode": "off"}}`, Settings{Mode: ModeOff}},
		"bare off":                    {"dv:\n  mode: off\n", Settings{Mode: ModeOff}},
		"bare on":                     {"dv:\n  elections: on\n", Settings{Elections: ElectionsOn}},
		"nothing disabled":            {"dv:\n  disable: []\n", Settings{}},
		"elections off":               {"dv:\n  elections: off\n", Settings{Elections: ElectionsOff}},
		"list as text":                {"dv:\n  fabrics: stream,udp\n", Settings{Fabrics: []string{"stream", "udp"}}},
		"etcd's keys are not checked": {"name: a\nname: b\nno-such-setting: 1\n", Settings{}},
		"flat, as in k3s": {
			"dv-suspect-after: 50ms\ndv-control-timeout: 2s\ndv-leader-priority: -1\ndv-audit: \"off\"\n",
			Settings{SuspectAfter: 50 * time.Millisecond, ControlTimeout: 2 * time.Second, LeaderPriority: -1, Audit: SwitchOff},
		},
		"capitals":               {"DV:\n  Mode: off\nDV-Drain: on\n", Settings{Mode: ModeOff, Drain: SwitchOn}},
		"saved on Windows":       {"\ufeffdv:\r\n    mode: require\r\n", Settings{Mode: ModeRequire}},
		"another program's keys": {"mode: x\ndvd: y\n", Settings{}},
		"joined from two files":  {"name: m1\n\ufeffdv:\n  mode: require\n", Settings{Mode: ModeRequire}},
		"document markers":       {"---\ndv-mode: require\n---\nname: m1\n---\n", Settings{Mode: ModeRequire}},
		"merge keys": {
			"base: &base {mode: auto, drain: on}\n<<: {dv-audit: off}\ndv:\n  <<: *base\n  mode: require\n",
			Settings{Mode: ModeRequire, Drain: SwitchOn, Audit: SwitchOff},
		},
		"listener": {
			"listen-peer-urls: http://10.0.0.1:2380,http://127.0.0.1:2380\n",
			Settings{peerListeners: []string{"10.0.0.1:2380", "127.0.0.1:2380"}},
		},
		"other numbers": {"election-timeout: 1000\ndv: {mode: auto}\n", Settings{Mode: ModeAuto}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := FromConfigFile([]byte(tc.text))
			if err != nil || !reflect.DeepEqual(got, tc.want) {
				t.Errorf("got %+v, %v, want %+v", got, err, tc.want)
			}
		})
	}
}

func TestFromConfigFileRejectsInvalidKeysAndValues(t *testing.T) {
	for name, tc := range map[string]struct {
		text string
		want []string
	}{
		"all unknown keys are listed": {
			"dv:\n  mood: x\n  fabric: udp\n",
			[]string{"dv.mood is unknown: use any of dv.mode, dv.disable", "dv.fabric is unknown"},
		},
		"twice":               {"dv:\n  mode: off\n  mode: auto\n", []string{"dv.mode is given twice"}},
		"two maps":            {"dv:\n  mode: off\ndv:\n  mode: auto\n", []string{"dv.mode is given twice"}},
		"no map":              {"dv: auto\n", []string{"dv: is string: write a map"}},
		"a list":              {"dv: [mode]\n", []string{"write a map"}},
		"flat and in the map": {"dv-mode: off\ndv:\n  mode: auto\n", []string{"dv.mode is given twice"}},
		"unknown flat key":    {"dv-mood: x\n", []string{"dv-mood is unknown: use any of dv-mode, dv-disable"}},
		"not indented":        {"dv:\nsuspect-after: 1s\n", []string{"suspect-after is not in the map dv: indent it"}},
		"indented too far": {
			"peer-transport-security:\n  dv:\n    mode: off\n  dv-audit: off\n",
			[]string{"dv is in the map peer-transport-security: remove its indentation", "dv-audit is in the map"},
		},
		"other spellings": {
			"--dv-mode: off\ndv_audit: off\ndv.drain: on\nETCD_DV_MODE: off\n",
			[]string{"--dv-mode is no key", "dv_audit is no key", "dv.drain is no key", "etcd_dv_mode is no key"},
		},
		"camel case":               {"dvSuspectAfter: 1s\n", []string{"dvsuspectafter is no key"}},
		"another name for the map": {"raftdv:\n  mode: off\netcd-dv:\n  drain: on\n", []string{"raftdv is no key", "etcd-dv is no key"}},
		"the map's first line is missing": {
			"peer-transport-security:\n  auto-tls: true\n  mode: require\n",
			[]string{"mode is in the map peer-transport-security: move it to the map dv"},
		},
		"second document": {"name: m1\n---\ndv:\n  mode: off\n", []string{"dv follows a line ---, where etcd stops reading"}},
		"number":          {"dv:\n  control-timeout: 1000000000\n", []string{"dv.control-timeout", "durations with their unit, like 1s"}},
		"fraction":        {"dv-leader-priority: 1.5\n", []string{`dv-leader-priority: "1.5" is not an integer`}},
		"no number":       {"dv:\n  priority: high\n", []string{`dv.priority: "high" is not an integer`}},
		"nothing":         {"dv:\n  mode:\n", []string{"dv.mode: has no value"}},
		"true":            {"dv:\n  mode: yes\n", []string{"dv.mode"}},
		"list of numbers": {"dv:\n  fabrics: [1]\n", []string{"dv.fabrics: list element 1 is not a string"}},
		"number as key":   {"dv:\n  1: x\n", []string{"dv.1 is unknown"}},
		"broken":          {"dv: {", []string{"parse"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := FromConfigFile([]byte(tc.text))
			for _, want := range tc.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("want %q in error %v", want, err)
				}
			}
		})
	}
}

func FuzzFromConfigFile(f *testing.F) {
	f.Add([]byte("dv:\n  mode: off\n"))
	f.Add([]byte(`{"dv": {"fabrics": ["udp"]}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := FromConfigFile(text); err == nil {
			s.Validate()
		}
	})
}

// Users do not set the variables that Kubernetes injects for a Service.
func TestKubernetesServiceVariablesAreIgnored(t *testing.T) {
	for _, o := range options {
		if environ.IsForService(o.env()) {
			t.Errorf("%s would be ignored", o.env())
		}
	}

	for name, ignored := range map[string]bool{
		"ETCD_DV_PORT": true, "ETCD_DV_SERVICE_HOST": true, "ETCD_DV_SERVICE_PORT_CLIENT": true, "ETCD_DV_PORT_2379_TCP_ADDR": true,
		"ETCD_DV_PEERS_SERVICE_HOST": true, "ETCD_DV_MODUS": false, "ETCD_DV_PORTAL": false,
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "x")
			if _, err := FromEnviron(); (err == nil) != ignored {
				t.Errorf("FromEnviron() = %v, want ignored = %v", err, ignored)
			}
		})
	}
}

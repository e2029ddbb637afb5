//go:build e2e

package packaging

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

const root = "../../.."

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// composeEnv holds the variables that member.yaml requires.
var composeEnv = map[string]string{
	"HOST":    "10.0.0.11",
	"NAME":    "m1",
	"CLUSTER": "m1=https://10.0.0.11:2380,m2=https://10.0.0.12:2380,m3=https://10.0.0.13:2380",
}

// readExample parses one file in integration/deploy. It returns an error for a file that no checker
// handles.
func readExample(t *testing.T, file string) ([]ProcessSpec, error) {
	t.Helper()
	switch kind := filepath.Base(filepath.Dir(file)); {
	case kind == "kubernetes":
		all, err := ReadManifest(file, nil)
		for i := range all {
			resolveFieldRefs(all[i].Env)
		}
		return all, err
	case kind == "storm" && filepath.Ext(file) == ".yaml": // the tests of raftdv-lab run these commands
		_, err := ReadManifest(file, nil)
		return nil, err
	case kind == "storm":
		out, err := exec.CommandContext(t.Context(), "bash", "-n", file).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return nil, err
	case kind == "compose":
		return ReadManifest(file, composeEnv)
	case strings.Contains(file, "/systemd/"):
		s, err := ReadUnit(file)
		return []ProcessSpec{s}, err
	}
	return nil, fmt.Errorf("%s: no checker for files in this directory: add one to readExample", file)
}

// resolveFieldRefs sets the variables that Kubernetes would fill from pod metadata.
func resolveFieldRefs(env []Var) {
	for i, v := range env {
		switch v.Name {
		case "POD_NAME":
			env[i].Value = "etcd-0"
		case "POD_NAMESPACE":
			env[i].Value = "ns"
		}
	}
}

func checkExample(t *testing.T, file string) error {
	t.Helper()
	all, err := readExample(t, file)
	errs := []error{err}
	for _, s := range all {
		// Skip raftdv commands, whose flags the tests of cmd/raftdv check.
		if len(s.Command) == 0 || filepath.Base(s.Command[0]) != "raftdv" {
			errs = append(errs, CheckProcessSpec(s))
		}
	}
	return errors.Join(errs...)
}

func TestExampleConfigurationsAreValid(t *testing.T) {
	seen := 0
	for _, dir := range []string{"compose", "kubernetes", "storm", "systemd"} {
		err := filepath.WalkDir(filepath.Join(root, "integration/deploy", dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			seen++
			t.Run(strings.TrimPrefix(path, root+"/integration/deploy/"), func(t *testing.T) {
				if err := checkExample(t, path); err != nil {
					t.Error(err)
				}
			})
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if seen < 10 {
		t.Errorf("found only %d examples, want at least 10", seen)
	}
}

func TestInvalidExamplesAreRejected(t *testing.T) {
	const (
		set     = "kubernetes/statefulset.yaml"
		pod     = "kubernetes/static-pod.yaml"
		rdma    = "kubernetes/rdma.yaml"
		compose = "compose/compose.yaml"
		member  = "compose/member.yaml"
		unit    = "systemd/etcd-dv.service"
		def     = "systemd/etcd-dv.default"
		dropIn  = "systemd/etcd-dv.service.d/rdma.conf"
		array   = "storm/array.sbatch"
	)
	for name, c := range map[string]struct{ file, old, new, want string }{
		"renamed variable": {set, "ETCD_DV_MODE", "ETCD_DV_MOOD", "ETCD_DV_MOOD does not correspond to a flag"},
		"renamed variable of etcd": {
			set, "ETCD_DATA_DIR", "ETCD_DATA_PATH", "ETCD_DATA_PATH does not correspond to a flag",
		},
		"no such fabric": {set, "value: udp,stream", "value: udp,strean", `"strean" is unknown`},
		"reference to undefined variable": {
			set, "$(POD_NAMESPACE).svc:2379", "$(POD_SPACE).svc:2379", "variable POD_SPACE is not defined earlier",
		},
		"member missing from initial cluster": {
			set,
			"etcd-0=http://etcd-0.etcd-peers",
			"etcd-0=http://etcd-0.etcd-peer",
			"lacks etcd-0=http://etcd-0.etcd-peers.ns.svc:2380",
		},
		"renamed flag": {
			pod,
			"--watch-progress-notify-interval",
			"--watch-progress-interval",
			"flag provided but not defined: -watch-progress-interval",
		},
		"unknown feature gate": {pod, "InitialCorruptCheck=true", "InitialCorruptChek=true", "InitialCorruptChek"},
		"unknown command":      {pod, "- etcd\n", "- etcd-vd\n", `"etcd-vd" is not a server command`},
		"unknown variable in compose file": {
			compose, "ETCD_DV_FABRICS", "ETCD_DV_FABRIC", "ETCD_DV_FABRIC does not correspond to a flag",
		},
		"unknown mode in compose file": {
			compose, "ETCD_DV_MODE: auto", "ETCD_DV_MODE: automatic", `dv-mode="automatic" is unknown`,
		},
		"unknown etcdctl variable": {member, "ETCDCTL_CACERT", "ETCDCTL_CA", "ETCDCTL_CA is unknown to etcdctl"},
		"unknown variable in unit": {unit, "ETCD_DATA_DIR", "ETCD_DATADIR", "ETCD_DATADIR does not correspond to a flag"},
		"unknown variable in environment file": {
			def, "ETCD_PEER_KEY_FILE", "ETCD_PEER_KEYFILE", "ETCD_PEER_KEYFILE does not correspond to a flag",
		},
		"invalid URL in environment file": {
			def,
			"ETCD_LISTEN_PEER_URLS=https://10.0.0.11:2380",
			"ETCD_LISTEN_PEER_URLS=10.0.0.11:2380",
			"ETCD_LISTEN_PEER_URLS",
		},
		"unknown mode in drop-in": {dropIn, "PrivateDevices=no", "Environment=ETCD_DV_MODE=atuo", `dv-mode="atuo" is unknown`},
		"script syntax error":     {array, "dir=${2:?", "dir=$(${2:?", "array.sbatch"},
		"unknown fabric in patch": {rdma, "value: verbs", "value: verb", `"verb" is unknown`},
		"unknown flag in patch":   {rdma, "--listen-peer-urls", "--listen-peers", "not defined: -listen-peers"},
		"unknown flag in drop-in": {
			dropIn,
			"etcd-dv-verbs $DAEMON_ARGS",
			"etcd-dv-verbs --dv-mood=auto",
			"flag provided but not defined: -dv-mood",
		},
	} {
		t.Run(name, func(t *testing.T) {
			err := checkExample(t, mutatedExample(t, c.file, c.old, c.new))
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// mutatedExample writes a copy of an example with old replaced, and returns the path of the copy.
func mutatedExample(t *testing.T, file, old, replacement string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "integration/deploy", file))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), old) {
		t.Fatalf("%s does not contain %q", file, old)
	}
	path := filepath.Join(t.TempDir(), filepath.Join("/", file))
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(string(text), old, replacement)), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// The table must include the flags and variables of both etcd and the transport.
func TestFlagTableMapsVariablesToFlags(t *testing.T) {
	table := newFlagTable()
	for env, name := range map[string]string{
		"ETCD_DV_MODE":          "dv-mode",
		"ETCD_LISTEN_PEER_URLS": "listen-peer-urls",
		"ETCD_CONFIG_FILE":      "config-file",
	} {
		if table.byEnv[env] != name {
			t.Errorf("%s sets %q, want %q", env, table.byEnv[env], name)
		}
	}
}

// Without BuildKit, Docker runs all stages, including those that the last one does not use.
func TestDockerfileHasNoUnusedStage(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	if stages := strings.Count(string(text), "\nFROM "); stages != 2 {
		t.Errorf("the Dockerfile has %d stages, want only the build and the image", stages)
	}
}

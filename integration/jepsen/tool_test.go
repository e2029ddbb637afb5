//go:build e2e

package jepsen

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/cli"
)

// nobody is the unprivileged user ID under which the tool is run if the test itself runs as root.
const nobody = 65534

// A user runs raftdv-lab without root privileges, in a directory that holds copies of the binaries.
type user struct {
	*testing.T
	dir string
}

func newUser(t *testing.T) user {
	t.Parallel()
	// t.TempDir is accessible only to its owner, and its path is too long for Unix sockets.
	dir, err := os.MkdirTemp("", "jepsen-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	errs := []error{os.Chmod(dir, 0o777), os.Mkdir(filepath.Join(dir, "tmp"), 0o777), os.Chmod(filepath.Join(dir, "tmp"), 0o777)}
	for _, p := range []cluster.Program{cluster.Lab, cluster.EtcdDV, cluster.Etcd} {
		path, err := cluster.Build(t.Context(), p)
		errs = append(errs, err, exec.Command("cp", path, dir).Run())
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return user{t, dir}
}

func (u user) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(u.Context(), program, args...)
	cmd.Dir, cmd.Env = u.dir, append(os.Environ(), "TMPDIR="+filepath.Join(u.dir, "tmp"))
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return cmd
}

func (u user) needsNamespaces() {
	testenv.Require(u, append(testenv.Programs("unshare", "nsenter", "ip"), testenv.Kernel(5, 8),
		testenv.Requirement{Name: "user namespaces with bridges", Probe: func() error {
			return u.command("unshare", "-Urnm", "ip", "link", "add", "probe0", "type", "bridge").Run()
		}})...)
}

// jepsen runs the tool and returns its output. It requires that the tool exits with the given code
// and leaves no temporary files behind.
func (u user) jepsen(code int, args string) string {
	u.Helper()
	cmd := u.command(filepath.Join(u.dir, "raftdv-lab"), append([]string{"jepsen"}, strings.Fields(args)...)...)
	out, err := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code {
		u.Fatalf("raftdv-lab jepsen %s: exit code %d (%v), want %d:\n%s", args, got, err, code, out)
	}
	if left, _ := os.ReadDir(filepath.Join(u.dir, "tmp")); len(left) > 0 {
		u.Errorf("the tool left temporary files behind: %v", left)
	}
	return string(out)
}

// script creates an executable shell script. A child process writes the file, because a descriptor
// that is open for writing in this process could be inherited by a concurrent fork and cause
// ETXTBSY.
func (u user) script(name, body string) {
	u.Helper()
	if err := exec.Command("sh", "-c", `printf '#!/bin/sh\n%s\n' "$1" >"$2" && chmod 755 "$2"`, "sh", body,
		filepath.Join(u.dir, name)).Run(); err != nil {
		u.Fatal(err)
	}
}

func (u user) entries() []Entry { return Store(filepath.Join(u.dir, "store")).Entries() }

// The test also verifies the files in the store, --resume, and the check subcommand.
func TestEveryFaultCategoryTakesEffectWithoutRoot(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	const args = "--nemesis all --nemesis-interval 0.5 --time-limit 18 --rate 100 --seed 3"
	out := u.jepsen(0, args)
	e := u.entries()[0]
	for _, name := range Nemeses() {
		if !slices.ContainsFunc(e.Results.Faults, func(f Outcome) bool { return strings.HasPrefix(f.Fault, name) && len(f.Observed) > 0 }) {
			t.Errorf("no effect of nemesis %s was observed:\n%s", name, out)
		}
	}
	for _, file := range []string{
		ReportFile, "timeline.html", "latency.svg", "rate.svg", "linear-register.html", "linear-txn.html", runLogFile,
		"m1/" + logFile, "m4/" + logFile,
	} {
		if info, err := os.Stat(filepath.Join(e.Dir, file)); err != nil || info.Size() == 0 {
			t.Errorf("%s is missing or empty: %v", file, err)
		}
	}
	if u.jepsen(0, args+" --resume"); len(u.entries()) != 1 {
		t.Error("--resume ran a completed test again")
	}
	if u.jepsen(0, "check store/latest"); !reflect.DeepEqual(u.entries()[0].Results, e.Results) {
		t.Error("checking the same history again gave different results")
	}
	if out := u.jepsen(2, "check store/latest --check-time 1e-9"); !strings.Contains(out, "--check-time") {
		t.Error(out)
	}
}

// Partitioned members answer serializable reads with stale values. With both transports, the exit
// code is the verdict for dv.
func TestSerializableReadsAreReportedAsStale(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	// The append workload reads before it writes. A partitioned client that started with a write
	// would block immediately.
	out := u.jepsen(
		1,
		"--transport stock,dv --serializable --workload append,register --concurrency 10n --nemesis partition --nemesis-interval 1.5 --time-limit 3 --seed 1",
	)
	both := u.entries()
	if len(both) != 2 {
		t.Fatalf("the store has %d entries, want 2:\n%s", len(both), out)
	}
	if both[0].Time() != both[1].Time() {
		t.Fatalf("the entries have the times %s and %s, want the same:\n%s", both[0].Time(), both[1].Time(), out)
	}
	if !reflect.DeepEqual(both[0].Test.Schedule, both[1].Test.Schedule) {
		t.Fatalf("the entries have the schedules %v and %v, want the same:\n%s", both[0].Test.Schedule, both[1].Test.Schedule, out)
	}
	if want := "| stock, 3 members"; !strings.Contains(out, want) {
		t.Fatalf("the output does not contain %q:\n%s", want, out)
	}
	if u.jepsen(1, "replay store/latest"); len(u.entries()) != 3 || !u.entries()[0].Test.sameAs(both[0].Test) {
		t.Errorf("replay did not add an identical test; the newest test is %+v", u.entries()[0].Test)
	}
}

// The verdict must be unknown if the binary given as stock etcd is really etcd-dv, and invalid if a
// member exits unexpectedly.
func TestWrongOrCrashingBinaryPreventsValidVerdict(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	const short = " --workload register --rate 50 --nemesis-interval 0.5 --time-limit 1"
	if out := u.jepsen(2, "--nemesis swap --stock etcd-dv"+short); !strings.Contains(out, "does not run as stock") {
		t.Error(out)
	}
	// The script kills m1 once, as soon as its WAL contains a write of the workload.
	u.script(
		"crashes",
		"[ $2 = m1 ] && mkdir "+u.dir+"/once && { (until grep -qs register $4/member/wal/*.wal; do sleep 0.1; done; kill -9 $$) & }\nexec "+u.dir+"/etcd-dv \"$@\"",
	)
	if out := u.jepsen(1, "--dv crashes --workload register --rate 50 --time-limit 3"); !strings.Contains(out, "m1 exited unexpectedly") {
		t.Error(out)
	}
	if out := u.jepsen(1, "--nemesis swap --stock /bin/false"+short); !strings.Contains(out, "exited unexpectedly") {
		t.Error(out)
	}
	if out := u.jepsen(255, "--dv /bin/false"); !strings.Contains(out, "is not ready") {
		t.Error(out)
	}
}

// While its peer is dead, the restarted follower is needed for every read, however long it takes to start.
func TestRestartNemesisWaitsForTheFollowerToRestoreTheQuorum(t *testing.T) {
	const lastRestart, startTime = 4 * time.Second, 3 * time.Second
	u := newUser(t)
	u.needsNamespaces()
	u.script("slow", "[ ! -d $4/member ] || sleep 3\nexec "+u.dir+`/etcd-dv "$@"`)
	u.jepsen(0, "--dv slow --nemesis restart --workload register --rate 50 --nemesis-interval 0.5 --time-limit 1")

	if f := u.entries()[0].Results.Faults[0]; f.Healed-f.Begin < lastRestart+startTime {
		t.Errorf("the fault was healed after %v, before the follower had returned", f.Healed-f.Begin)
	}
}

// A member configured without pre-vote and with short timers starts one term after another while it
// is partitioned, which --assert must report. The real etcd-dv must then pass against the same
// stored run of stock etcd.
func TestAssertFlagFailsOnlyWithUnnecessaryElections(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	u.script("restless", "exec "+u.dir+`/etcd "$@" --pre-vote=false --heartbeat-interval=10 --election-timeout=100`)
	const args = "--assert --resume --workload register --rate 20 --nemesis partition --nemesis-interval 4 --time-limit 8 --seed 5"
	if out := u.jepsen(1, args+" --parallel --dv restless"); !strings.Contains(out, "needless-terms: partition") {
		t.Error(out)
	}
	if out := u.jepsen(0, args); !strings.Contains(out, "in 1 fault: 0 lost sessions") || len(u.entries()) != 3 {
		t.Errorf("the store has %d tests, want 3:\n%s", len(u.entries()), out)
	}
}

// The script corrupts the database of the first member that restarts, in keys that no workload
// reads.
func TestMemberWithDivergedDataIsFoundAndReplaced(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()
	u.script("forks", "[ -e $4/member/snap/db ] && mkdir "+u.dir+"/once && LC_ALL=C sed -i s/probe/probf/g $4/member/snap/db\n"+
		// A snapshot from the leader would repair the database.
		"exec "+u.dir+`/etcd "$@" --snapshot-catchup-entries=100000`)
	out := u.jepsen(1,
		"--transport stock --stock forks --workload register --rate 5 --nemesis kill --nemesis-interval 2 --time-limit 4 --seed 1")
	if !strings.Contains(out, "different data after") || !strings.Contains(out, "has diverged, and was replaced") {
		t.Error(out)
	}
}

// The order can be checked only if the variable has reached the members.
func TestScenarioRunsWithoutRootAndIsReplayedWithoutItsFile(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()

	const scenario = `name: overlap
first_leader: m3
timeline:
  - {at: 0s, fault: cut, target: leader->m2}
  - {at: 0s, fault: kill, target: first-follower, for: 500ms}
warm_up: 1s
duration: 2s
`
	file := filepath.Join(u.dir, "s.yaml")
	if err := os.WriteFile(file, []byte(scenario), 0o644); err != nil {
		t.Fatal(err)
	}
	const args = "ETCD_DV_DELIVERY=ordered ./raftdv-lab jepsen --scenario s.yaml -w register -- --snapshot-count=77"
	if out, err := u.command("env", strings.Fields(args)...).CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}

	os.Remove(file)
	wantText(t, u.jepsen(0, "replay store/latest"), "2 faults", "digests compared", "lost on m3")
	for _, name := range []string{ReportFile, "m1/" + logFile} {
		text, _ := os.ReadFile(filepath.Join(u.entries()[0].Dir, name))
		wantText(t, string(text), "--snapshot-count=77")
	}
}

func TestBadArgumentsAreUsageErrors(t *testing.T) {
	u := newUser(t)
	for args, want := range map[string]string{
		"--nemesis clock":                    "raftdv-lab sim",
		"--nemesis kil":                      "kill, pause",
		"--workload bank":                    strings.Join(workload.Names(), ", "),
		"--transport dv,dv":                  "once",
		"--nemesis all --nemesis-interval 5": "--time-limit=180",
		"--concurrency 2m":                   "--concurrency",
		"--concurrency 0n":                   "0 clients",
		"--rate NaN":                         "--rate",
		"--members 2":                        "--members",
		"--time-limit 1m":                    "--time-limit",
		"--nodes 3":                          "unknown flag",
		"--resume":                           "--seed",
		"--dv nowhere":                       "--dv",
		"--check-memory much":                "2GiB",
		"test":                               "unknown command",
		"--assert":                           "specify a --nemesis", "--assert --transport dv": "both",
		"pairs --events hail": "is unknown", "pairs --parallel 0": "--parallel", "pairs --dv nowhere": "--dv",
		"-- --dv-typo=1": "--dv-typo is unknown", "-- --election-timeout=1": "5 times", "-- --name=x": "--name",
		"pairs -- --typo": "not defined: -typo", "--transport stock -- --dv-drain=on": "only stock",
		"--scenario x --members 5": "--members conflicts", "--scenario x": "no such file", "--where a=b": "--scenario",
		"check":          "1 arg",
		"check nowhere":  "store/latest",
		"replay nowhere": "store/latest",
		"serve":          "--store",
		"serve --prot 1": "unknown flag",

		"--time-limit 20s":         "--time-limit=20s: use a number of seconds",
		"--nemesis-interval 500ms": "--nemesis-interval=500ms: use a number of seconds",
		"check x --check-time 2m":  "--check-time=2m: use a number of seconds",
		"split.yaml":               "use --scenario split.yaml",
		"split.yml -- --dv-drain":  "use --scenario split.yml",

		"--endpoints a --nemesis kill": "inject faults yourself",
		"--endpoints a --rate 5000":    "at most 1000",
		"--endpoints a -- --name=x":    "set them on your hosts",
		"--endpoints a --user root":    "has no password",
		"--endpoints=":                 "must not be empty",
		"--cacert ca.crt":              "specify its --endpoints",

		// That advice would be wrong in these cases.
		"--rate 20s":       "invalid argument",
		"pairs split.yaml": "unknown command",
	} {
		if out := u.jepsen(cli.ExitUsage, args); !strings.Contains(out, want) {
			t.Errorf("%s: output does not contain %q:\n%s", args, want, out)
		}
	}
	if len(u.entries()) > 0 {
		t.Error("a test was started despite invalid arguments")
	}
}

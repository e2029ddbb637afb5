package commands

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A size describes how to run a command with the smallest possible workload.
type size struct {
	// of holds the words that a documented command must contain, in this order, to match this table
	// entry. A word that ends with = matches any value. The first matching entry is used.
	of string
	// add holds extra arguments. name=value overrides the command's own value, name?=value supplies
	// a default, and name+=value appends to a make variable. $root, $work, $other and the
	// connection flags of the test cluster are expanded.
	add string
	// until is the output after which to interrupt a command that runs until Ctrl-C.
	until string
	// exit is the exit code of a command that is meant to fail.
	exit int
	// root marks a command that needs root.
	root bool
	// emulated marks a command that downloads and runs the virtual machine.
	emulated bool
	// inRepository marks a command that builds programs, and thus cannot run in a temporary directory.
	inRepository bool
	// by names a command in .ci/run or a GitHub workflow that already exercises the documented
	// command. If this field is set, the test does not run the documented command again.
	by string
}

// clientFlags connect a command to the test cluster.
const clientFlags = "--endpoints=$endpoints --cacert=$cacert --cert=$cert --key=$key"

var sizes = []size{
	{of: "make help"},
	{of: "make build VARIANT=verbs"},
	{of: "make build"},
	{of: "make lab"},
	{of: "make stock"},
	{of: "make etcdctl"},
	{of: "make etcdutl"},
	{of: "make notices", add: "BIN=$other"},
	{of: "make install", add: "DESTDIR=$other"},
	{of: "make uninstall", add: "DESTDIR=$other"},
	{of: "make clean", add: "-C $other -f $root/Makefile"},
	{of: "make demo FABRIC=", emulated: true},
	{of: "make demo", add: "DEMO+=--load=1s DEMO+=--deadline=2s"},
	// A real run would rewrite the pages, so this one asks for results that do not exist.
	{of: "make measure", add: "COMMIT=none", exit: 2},
	// A real run could rewrite the sources.
	{of: "make fmt", add: "--dry-run"},
	{of: "make check", by: "make check"},
	{of: "make test", by: "make test"},
	{of: "make test-e2e", by: "make test-e2e"},
	{of: "make test-long PKG=./internal/order/viewchange", by: "make test-long PKG=./internal/order/viewchange"},
	{of: "make test-long PKG=./ordered", by: "make test-long PKG=./ordered"},
	{of: "make test-long PKG=./internal/core/election", by: "make test-long PKG=./internal/core/election"},
	{of: "make test-long PKG=./integration/simulate", by: "make test-long PKG=./integration/simulate"},
	{of: "make test-long PKG=./integration/e2e/machines", by: "make test-long"},
	{of: "make test-long PKG=./integration/e2e/powerloss", by: "make test-long"},
	{of: "make test-long PKG=./integration/e2e/upgrade", by: "make test-long"},
	{of: "make test-long PKG=./integration/e2e/signals", by: "make test-long"},
	{of: "make test-long", by: "make test-long"},
	{of: "make test-rdma", by: "make test-rdma"},
	{of: "make test-kubernetes", by: "make test-kubernetes"},
	{of: "make test-deploy", by: "make test-deploy"},
	{of: "make package-test", by: "make package-test"},
	{of: "make etcd-suites-smoke", by: "make etcd-suites-smoke"},
	{of: "make robustness", by: "make robustness"},
	{of: "make dist", by: "make package-test"},
	{of: "make dist-images", by: "make dist-images"},

	{of: "go run -C integration ./e2e/suites", by: "go run -C integration ./e2e/suites"},
	{of: "go run ./cmd/etcd-dv-patch"},
	{of: "go run ./ordered/examples/subgroups demo"},
	{of: "go run -C integration ./grafana", add: "--out=$other/dashboards"},
	{of: "go test -race", by: "make test"},
	{of: "go test ./fabric/sim -run TestDocumentationMatchesModels", by: "make test"},

	{of: "raftdv doctor --require=verbs", add: "--require=stream"},
	{of: "raftdv doctor --disk=.", add: "--disk=$other"},
	{of: "raftdv doctor --require=time-triggered", exit: 1}, // this machine has no schedule
	{of: "raftdv doctor"},
	{of: "raftdv schedule", add: "--members?=3 --rate?=1Gbit --clock-error?=5us"},
	// This command needs an RDMA card, so the test checks that it fails with a binary that has no RDMA.
	{of: "raftdv-lab demo --binary=/usr/local/bin/etcd-dv-verbs", add: "--binary=bin/etcd-dv --stock=", exit: 1},
	{of: "raftdv-lab demo --stay", add: "--load=1s --stock=", until: "stays up until"},
	{of: "raftdv status --watch", add: clientFlags, until: "voters working"},
	{of: "raftdv status --ok-to-stop=NAME", add: clientFlags + " --ok-to-stop=m1"},
	{of: "raftdv status --ok-to-stop=etcd2", add: clientFlags + " --ok-to-stop=m1"},
	{of: "raftdv status", add: clientFlags},
	{of: "raftdv dashboard", add: clientFlags + " --listen=127.0.0.1:0", until: "until Ctrl-C"},
	{of: "raftdv-lab attack --members=3", by: "raftdv-lab attack --members=3"},
	{of: "raftdv-lab attack", add: "--stock="},
	{of: "raftdv sidecar", add: "--help"}, // integration/e2e/sidecar runs real sidecars
	{of: "raftdv-lab jepsen serve", add: "--port=0", until: "until Ctrl-C", root: true},
	{of: "raftdv-lab jepsen pairs", add: "--conditions=stock-voter --events=cut --members=3", root: true},
	{of: "raftdv-lab jepsen --cacert=ca.crt", add: clientFlags + " --shared --store=existing -w=register --time-limit=2"},
	{of: "raftdv-lab jepsen check", root: true},
	{of: "raftdv-lab jepsen replay", root: true},
	{of: "raftdv-lab jepsen --assert", by: "raftdv-lab jepsen --assert"},
	// The tutorial has a store of its own, because another page reads store/latest at the same time.
	{
		of:   "raftdv-lab jepsen --serializable",
		add:  "--store=tutorial --nemesis-interval=1.5 --time-limit=3 --concurrency=10n --seed=1",
		exit: 1,
		root: true,
	},
	{of: "raftdv-lab jepsen --scenario", add: "--store=tutorial --workload=register --where?=transport=dv", root: true},
	{of: "raftdv-lab jepsen --nemesis partition", add: "--store=tutorial -w=register --time-limit=2", root: true},
	{
		of:   "raftdv-lab jepsen --nemesis=all",
		add:  "--nemesis=kill --store=status --workload=register --nemesis-interval=0.5 --time-limit=2",
		root: true,
	},
	{of: "raftdv-lab jepsen", add: "--workload=register --nemesis-interval=0.5 --time-limit=2", root: true},
	// an earlier raftdv-lab attack command writes these files
	{of: "raftdv evidence verify", add: "--cacert?=kept/two-logs/ca.pem --members?=kept/two-logs/members.json kept/two-logs/byzantine.evidence"},
	{of: "raftdv backup - |", by: "make test-long"}, // integration/e2e/clients runs the whole pipeline
	{of: "raftdv backup backup.db", add: clientFlags},
	{of: "raftdv backup before.db", add: clientFlags},
	{of: "raftdv evidence", add: clientFlags},
	{of: "raftdv revision", by: "make test-e2e"}, // integration/e2e/etcddv runs it on clusters that have a history
	{of: "raftdv trace", by: "make test-e2e"},    // integration/e2e/etcddv runs it on a cluster with ordered delivery
	{of: "raftdv diff", by: "make test-e2e"},     // integration/e2e/etcddv runs it on databases that differ
	{of: "raftdv scrub", by: "make test-e2e"},    // integration/e2e/etcddv runs it on a damaged member
	{of: "raftdv overrule", by: "make test-e2e"}, // integration/e2e/etcddv runs it on an unfit member
	{of: "raftdv elections", add: clientFlags},
	// an earlier raftdv-lab sim command writes this file
	{of: "raftdv-lab sim --summary", add: "--results=sim.jsonl"},
	{of: "raftdv-lab sim groups", add: "--seeds=1"},
	{of: "raftdv-lab sim", add: "--seeds=1 --members=3"},
	{of: "raftdv-lab analyze"},
	{of: "raftdv-lab storm --schema"},
	{of: "raftdv-lab storm --explain"},
	{of: "raftdv-lab storm --dry-run"},
	{of: "raftdv-lab storm replay"},
	{of: "raftdv-lab storm plot"},
	{of: "raftdv-lab storm failover --real", add: "--where=kind=kill,rtt=2ms --seeds=1", root: true},
	{of: "raftdv-lab storm lossy-links --real", add: "--where=loss=0,rtt=2ms,members=3 --seeds=1", root: true},
	{of: "raftdv-lab storm --real", add: "--seeds=1", root: true},
	{of: "raftdv-lab storm lossy-links", add: "--where=loss=0 --seeds=1"},
	{of: "raftdv-lab storm distance", add: "--where=rtt=10ms --seeds=1"},
	{of: "raftdv-lab storm far-voter", add: "--where=far=10ms --seeds=1"},
	{of: "raftdv-lab storm failover", add: "--seeds=1"},
	{of: "raftdv-lab storm election-storm", add: "--seeds=1"},
	{of: "raftdv-lab storm fabrics", add: "--seeds=1 --where=members=3"},
	{of: "raftdv-lab storm crashing-leader", add: "--seeds=1"},
	{of: "raftdv-lab storm pausing-leader", add: "--seeds=1"},
	{of: "raftdv-lab storm three-rounds", add: "--seeds=1"},
	{of: "raftdv-lab storm", add: "failover --explain"},

	{of: "raftdv-lab bench transport", add: "--members=2 --pairs=1 --duration=100ms --scheme?=http"},
	{of: "raftdv-lab bench raft --rows=", add: "--rows=memory-1 --pairs=1 --duration=100ms"},
	{of: "raftdv-lab bench raft", add: "--members=3 --pairs=1 --duration=500ms --in-flight=1"},
	{
		of:  "raftdv-lab bench groups",
		add: "--groups=9 --idle-groups=30 --busy-groups=3 --trials=1 --idle-trials=1 --duration=300ms --assert=false",
	},
	{
		of:           "raftdv-lab bench ordered",
		add:          "--message=1 --state=64 --batches=20 --trials=1 --duration=200ms --assert=false",
		root:         true,
		inRepository: true,
	},
	{of: "raftdv-lab bench barrier", add: "--parties=2 --pairs=1 --phases=10"},
	{of: "raftdv-lab bench --help"},
	{of: "raftdv-lab bench cost --split-baseline", add: "--rows=txns --pairs=1 --turns=1", root: true},
	{of: "raftdv-lab bench cost", add: "--rows=puts --pairs=1 --turns=1 --assert=false", root: true},
	{of: "raftdv-lab bench kubernetes", by: "make test-kubernetes"},
	{of: "raftdv-lab bench large", add: "--rows=range --keys=10000 --turns=1 --assert=false", root: true},
	{of: "raftdv-lab bench watch", add: "--disk=sync:2ms --history=1000 --pairs=1 --turns=1 --assert=false", root: true},
	{of: "raftdv-lab bench disk", add: "--load=clients-1 --turns=1 --duration=500ms --assert=false", root: true},
	{
		of:   "raftdv-lab bench latency",
		add:  "--setting=sync:2ms/1ms --pairs=1 --turns=1 --duration=500ms --assert=false",
		root: true,
	},
	{
		of:   "raftdv-lab bench delivery",
		add:  "--members=3 --network=close --part=load --pairs=1 --turns=1 --duration=300ms --assert=false",
		root: true,
	},
	{of: "raftdv-lab bench failover --sidecar", add: "--fault=kill --trials=1"},
	{of: "raftdv-lab bench failover --idle=1m", add: "--idle=1s --trials=1 --deadline=2s"},
	{of: "raftdv-lab bench quiet", add: "--duration=2s", root: true},
	{of: "raftdv-lab bench attack", add: "--duration=2s --trials=1"},
	{of: "raftdv-lab bench failover --svg=plots", add: "--members=3 --trials=1 --deadline=2s", root: true}, // with all faults
	{of: "raftdv-lab bench partition", add: "--scenario?=followers --trials=1 --duration=2s", root: true},
	{of: "raftdv-lab bench links", add: "--links=rate-10 --pairs=1 --duration=5s --assert=false --results=", root: true},
}

// sizeOf returns the first table entry that matches c and says how to run it with a minimal
// workload, or nil if there is none.
func sizeOf(c command) *size {
	for i := range sizes {
		if c.contains(strings.Fields(sizes[i].of)) {
			return &sizes[i]
		}
	}
	return nil
}

// contains reports whether c begins with the first two words of want and contains the remaining
// words in order.
func (c command) contains(want []string) bool {
	if len(c) < 2 || !slices.Equal(c[:2], want[:2]) {
		return false
	}
	rest := want[2:]
	for _, w := range c[2:] {
		if len(rest) > 0 && matches(w, rest[0]) {
			rest = rest[1:]
		}
	}
	return len(rest) == 0
}

// matches reports whether a word of a command matches a word of size.of.
func matches(word, want string) bool {
	if strings.HasSuffix(want, "=") {
		return strings.HasPrefix(word, want)
	}
	return word == want
}

func TestDemosOfBothFabricsRunAsDocumented(t *testing.T) {
	for _, line := range []string{"make demo FABRIC=rdma", "make demo FABRIC=time-triggered"} {
		s := sizeOf(parse(line))
		if s == nil {
			t.Fatalf("%s has no entry", line)
		}
		if !s.emulated {
			t.Errorf("%s: emulated = false, want the command to run in the virtual machine", line)
		}
		if s.by != "" {
			t.Errorf("%s: by = %q, want the command itself to run", line, s.by)
		}
		if s.add != "" {
			t.Errorf("%s: add = %q, want the command to run unchanged", line, s.add)
		}
	}
}

var added = regexp.MustCompile(`^([^=?+]+)([?+]?)=`)

// with returns a copy of c with the extra arguments in add applied. The field size.add documents
// their syntax.
func (c command) with(add string) command {
	// The words after "--" are meant for another program.
	if dash := slices.Index(c, "--"); dash >= 0 {
		return slices.Concat(c[:dash].with(add), c[dash:])
	}

	c = slices.Clone(c)
	for a := range strings.FieldsSeq(add) {
		m := added.FindStringSubmatch(a)
		if m == nil {
			if !slices.Contains(c, a) {
				c = append(c, a)
			}
			continue
		}
		name, how := m[1], m[2]
		at := slices.IndexFunc(c, func(w string) bool { return w == name || strings.HasPrefix(w, name+"=") })
		switch {
		case how == "+" || at < 0:
		case how == "?":
			continue
		case c[at] == name && at+1 < len(c) && !strings.HasPrefix(c[at+1], "-"):
			c = slices.Delete(c, at, at+2)
		default:
			c = slices.Delete(c, at, at+1)
		}
		if how == "?" {
			a = strings.Replace(a, "?=", "=", 1)
		}
		c = append(c, a)
	}
	return c
}

func TestExtraArgumentsOverrideThoseOfDocumentedCommand(t *testing.T) {
	for _, c := range []struct{ text, add, want string }{
		{"raftdv a --n=3,5 --m 7 --x", "--n=1 --m=2 --o=3", "raftdv a --x --n=1 --m=2 --o=3"},
		{"raftdv a --n=3 --m 7", "--n?=1 --m?=2 --o?=3", "raftdv a --n=3 --m 7 --o=3"},
		{"raftdv a --x --y", "--x=false", "raftdv a --y --x=false"},
		{"raftdv a b", "b c", "raftdv a b c"},
		{"raftdv a -- --n=3", "--n=1", "raftdv a --n=1 -- --n=3"},
		{"make a V=1 W=1", "V+=2 W=3", "make a V=1 V+=2 W=3"},
	} {
		if got := command(strings.Fields(c.text)).with(c.add).String(); got != c.want {
			t.Errorf("%s with %s: got %s, want %s", c.text, c.add, got, c.want)
		}
	}
}

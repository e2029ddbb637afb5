package doctor

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/fsync"
)

var errUnexpected = errors.New("unexpected error")

const port = rdmaDevices + "/mlx5_0/ports/1/"

// capableMachine returns a fake machine that passes all probes.
func capableMachine() *machine {
	return &machine{
		option:   func(int, int, int) error { return nil },
		buffer:   func(size int) (int, error) { return size, nil },
		exchange: func(string) error { return nil },
		memory:   func() error { return nil },
		peerUser: func() (int, error) { return 7, nil },
		uid:      7,
		access:   func(string) error { return nil },
		locked:   func() (uint64, error) { return minLockedMemory, nil },
		files: fstest.MapFS{
			"dev/infiniband/uverbs0":   {},
			port + "state":             {Data: []byte("4: ACTIVE\n")},
			port + "link_layer":        {Data: []byte("Ethernet\n")},
			port + "gids/0":            {Data: []byte("fe80:0000:0000:0000:0000:00ff:fe00:0001\n")},
			port + "gids/1":            {Data: []byte("0000:0000:0000:0000:0000:ffff:0a00:000b\n")},
			port + "gids/2":            {Data: []byte("0000:0000:0000:0000:0000:0000:0000:0000\n")},
			port + "gid_attrs/types/0": {Data: []byte("RoCE v2\n")},
			port + "gid_attrs/types/1": {Data: []byte("RoCE v2\n")},
		},
		cores: 4,
		load:  func() (float64, error) { return 0.5, nil },
		syncs: func() error { return nil },
		gcm:   func() (_, _ error) { return nil, nil },
	}
}

// probeFaults holds, for each probe, changes to a machine that make the probe report No and
// Unknown.
var probeFaults = map[string]struct{ no, unknown func(*machine) }{
	tcpLoopback: onExchange("tcp"),
	udpSocket:   onExchange("udp"),
	udpSegment:  onOption(unix.IPPROTO_UDP, unix.UDP_SEGMENT),
	udpGRO:      onOption(unix.IPPROTO_UDP, unix.UDP_GRO),
	pathMTU:     onOption(unix.IPPROTO_IP, unix.IP_MTU_DISCOVER),
	udpBuffers: {
		func(m *machine) { m.buffer = func(int) (int, error) { return 200 << 10, nil } },
		func(m *machine) { m.buffer = func(int) (int, error) { return 0, errUnexpected } },
	},
	freeCore: {
		func(m *machine) { m.load = func() (float64, error) { return 3.5, nil } },
		func(m *machine) { m.load = func() (float64, error) { return 0, errUnexpected } },
	},
	sharedMem: {
		func(m *machine) { m.memory = func() error { return unix.ENOSYS } },
		func(m *machine) { m.memory = func() error { return unix.EMFILE } },
	},
	peerUser: {
		func(m *machine) { m.uid = 8 },
		func(m *machine) { m.peerUser = func() (int, error) { return 0, unix.EMFILE } },
	},
	aesGCM: {
		func(m *machine) { m.gcm = func() (_, _ error) { return errors.ErrUnsupported, nil } },
		func(m *machine) { m.gcm = func() (_, _ error) { return nil, errUnexpected } },
	},
	rdmaDevice: {
		func(m *machine) { m.files = fstest.MapFS{} },
		func(m *machine) { m.files = fstest.MapFS{rdmaDevices: {}} },
	},
	rdmaAccess: {
		func(m *machine) { m.access = func(string) error { return unix.EACCES } },
		func(m *machine) { m.access = func(string) error { return unix.EMFILE } },
	},
	diskStallProbe: {
		func(m *machine) { m.syncs = func() error { return fsync.ErrUnavailable } },
		func(m *machine) { m.syncs = func() error { return errUnexpected } },
	},
	rdmaPort: onFile(port+"state", "1: DOWN\n"),
	rdmaGID:  onFile(port+"gids/1", "fe80::1\n"),
	lockedMem: {
		func(m *machine) { m.locked = func() (uint64, error) { return 8 << 20, nil } },
		func(m *machine) { m.locked = func() (uint64, error) { return 0, errUnexpected } },
	},
}

// onFile returns two faults for a probe that reads the named file. The first replaces the file's
// contents with the given text, and the second makes the file unreadable.
func onFile(name, no string) pair {
	with := func(f *fstest.MapFile) func(*machine) {
		return func(m *machine) { m.files.(fstest.MapFS)[name] = f }
	}
	return pair{with(&fstest.MapFile{Data: []byte(no)}), with(&fstest.MapFile{Mode: fs.ModeDir})}
}

type pair = struct{ no, unknown func(*machine) }

func onExchange(network string) pair {
	with := func(err error) func(*machine) {
		return func(m *machine) {
			m.exchange = func(n string) error {
				if n == network {
					return err
				}
				return nil
			}
		}
	}
	return pair{with(unix.ENETUNREACH), with(unix.EMFILE)}
}

func onOption(level, name int) pair {
	with := func(err error) func(*machine) {
		return func(m *machine) {
			m.option = func(l, n, _ int) error {
				if l == level && n == name {
					return err
				}
				return nil
			}
		}
	}
	return pair{with(unix.ENOPROTOOPT), with(unix.EMFILE)}
}

func answers(m *machine) map[string]Finding {
	all := map[string]Finding{}
	for _, f := range runProbes(context.Background(), m, probes, fabrics).Findings {
		all[f.Name] = f
	}
	return all
}

// Every probe can report all three answers, and a fault for one probe does not affect the others.
func TestEveryProbeReportsYesNoAndUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if len(probeFaults) != len(probes) {
			t.Errorf("there are %d probes, but faults for %d", len(probes), len(probeFaults))
		}
		for _, p := range probes {
			b, ok := probeFaults[p.name]
			if !ok {
				t.Errorf("probe %s has no faults defined", p.name)
				continue
			}
			for want, change := range map[Answer]func(*machine){Yes: func(*machine) {}, No: b.no, Unknown: b.unknown} {
				m := capableMachine()
				change(m)
				for name, f := range answers(m) {
					expected := Yes
					if name == p.name {
						expected = want
					}
					if f.Answer != expected || (f.Remedy == "") != (expected == Yes) {
						t.Errorf("with probe %s forced to %s: finding = %+v, want answer %s", p.name, want, f, expected)
					}
				}
			}
		}
	})
}

func TestTransportVerdictDependsOnRequiredAndRecommendedProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		built := []fabric{{name: "x", required: []string{udpSocket}, recommended: []string{udpGRO}}}
		for name, c := range map[string]struct {
			change func(*machine)
			want   State
			miss   []string
		}{
			"all":                       {func(*machine) {}, Works, nil},
			"recommended probe fails":   {probeFaults[udpGRO].no, Limited, nil},
			"recommended probe unknown": {probeFaults[udpGRO].unknown, Limited, nil},
			"required probe fails":      {probeFaults[udpSocket].no, Fails, []string{udpSocket}},
			"required probe unknown":    {probeFaults[udpSocket].unknown, Undecided, []string{udpSocket}},
			"both probes fail": {
				func(m *machine) { probeFaults[udpSocket].no(m); probeFaults[udpGRO].no(m) },
				Fails,
				[]string{udpSocket},
			},
			"unrelated probe fails": {probeFaults[peerUser].no, Works, nil},
		} {
			m := capableMachine()
			c.change(m)
			r := runProbes(t.Context(), m, probes, built)
			if v := r.Verdicts[0]; v.State != c.want || !slices.Equal(v.Missing, c.miss) {
				t.Errorf("%s: verdict = %+v, want state %s and missing %v", name, v, c.want, c.miss)
			}
			failing, unknown := r.Failing([]string{"x", "nonsense"})
			if wantFail := c.want == Fails || c.want == Undecided; (len(failing) == 1) != wantFail ||
				!slices.Equal(unknown, []string{"nonsense"}) {
				t.Errorf("%s: unexpected Failing() = %v, %v", name, failing, unknown)
			}
		}
		// A probe that did not run counts as Unknown.
		if v := built[0].verdict(nil); v.State != Undecided {
			t.Errorf("verdict(nil) = %+v, want state undecided", v)
		}
	})
}

// A machine without an RDMA device reports only the device as missing, not its ports and addresses.
func TestMissingRDMADeviceSkipsDependentProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := capableMachine()
		probeFaults[rdmaDevice].no(m)
		for _, v := range runProbes(t.Context(), m, probes, fabrics).Verdicts {
			if v.Fabric == "verbs" && (v.State != Fails || !slices.Equal(v.Missing, []string{rdmaDevice})) {
				t.Errorf("verdict = %+v, want only the device to be missing", v)
			}
		}
	})
}

func TestStuckProbeReportsUnknown(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	asked := make(chan struct{})
	release := make(chan struct{})
	defer close(release)
	p := probe{name: "stuck", check: func(*machine) (bool, string, error) {
		close(asked)
		<-release
		return true, "", nil
	}}
	go func() {
		<-asked
		cancel()
	}()
	if f := p.run(ctx, capableMachine()); f.Answer != Unknown || f.Remedy == "" {
		t.Errorf("finding = %+v, want answer unknown and a remedy", f)
	}
}

func TestEveryProbeExistsAndIsUsed(t *testing.T) {
	used := map[string]bool{diskStallProbe: true}
	for _, f := range fabrics {
		for _, n := range slices.Concat(f.required, f.recommended) {
			used[n] = true
			if !slices.ContainsFunc(probes, func(p probe) bool { return p.name == n }) {
				t.Errorf("fabric %s refers to unknown probe %s", f.name, n)
			}
		}
	}
	for _, p := range probes {
		if !used[p.name] || p.remedy == "" || p.about == "" {
			t.Errorf("probe %s must be used and have a description and a remedy: used %v, remedy %q", p.name, used[p.name], p.remedy)
		}
	}
}

// The other tests in this repository rely on the TCP (stream) and UDP transports.
func TestStreamAndUDPWorkOnThisMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The virtual clock does not advance while a probe is in a system call, so no probe times out.
		// The deadlines of sockets use the real clock.
		m := thisMachine()
		m.exchange = func(network string) error { return exchange(network, poll.Timeout) }

		r := runProbes(t.Context(), m, probes, fabrics)
		if failing, unknown := r.Failing([]string{"stream", "udp"}); len(failing)+len(unknown) > 0 {
			t.Errorf("Failing() = %v, %v, want none; findings: %+v", failing, unknown, r.Findings)
		}
		var b strings.Builder
		if err := r.Write(&b); err != nil {
			t.Fatal(err)
		}
		for _, p := range probes {
			if !skipped(p.name, r.Findings) && !strings.Contains(b.String(), p.name) {
				t.Errorf("report does not mention probe %s:\n%s", p.name, b.String())
			}
		}
	})
}

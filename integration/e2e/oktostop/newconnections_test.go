//go:build long

package oktostop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	rig "github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// A tlsSite has three voters. Its network also has a host for a replacement, and one for the command.
	tlsVoters   = 3
	commandHost = tlsVoters + 1
	peerPort    = 2380

	// reportTime is how long a member may take to report that new connections fail.
	reportTime  = 40 * time.Second
	dialWarning = "prober detected unhealthy status"

	exitRefused  = 1
	exitDegraded = 3
)

// A tlsSite is a cluster with peer TLS, whose certificates and name resolution a test can change.
type tlsSite struct {
	*rig.Site
	t         *testing.T
	authority *testcert.Authority
	certs     []transport.TLSInfo // by host
	hostsFile string              // the members see it as /etc/hosts
}

func hostName(i int) string { return name(i) + ".test" }

// newTLSSite starts a cluster. adjust completes the placement of each member.
func newTLSSite(t *testing.T, adjust func(s *tlsSite, i int, p *cluster.Placement)) *tlsSite {
	testenv.Require(t, testenv.Bridges()...)
	testenv.Require(t, testenv.Programs("nft")...)
	build(t, cluster.Tool)

	s := &tlsSite{
		t:         t,
		authority: testcert.NewAuthority("peers"),
		hostsFile: filepath.Join(t.TempDir(), "hosts"),
	}
	for i := range commandHost {
		s.certs = append(s.certs, s.authority.Files(t, netns.Host(i), hostName(i)))
	}
	s.publishNames()

	s.Site = openSite(t, rig.Config{
		Cluster:    cluster.Config{Size: tlsVoters, PeerTLS: true},
		SpareHosts: commandHost + 1 - tlsVoters,
		Adjust: func(i int, p *cluster.Placement) error {
			serveOverTCP(i, p)
			p.Args = append(p.Args,
				"--peer-cert-file="+s.certs[i].CertFile,
				"--peer-key-file="+s.certs[i].KeyFile,
				"--peer-trusted-ca-file="+s.certs[i].TrustedCAFile)
			adjust(s, i, p)
			return nil
		},
	})

	s.awaitExit(0)
	return s
}

// useNames gives a member peer URLs with host names, which only hostsFile resolves.
func (s *tlsSite) useNames(i int, p *cluster.Placement) {
	peerURL := func(host string) string { return fmt.Sprintf("https://%s:%d", host, peerPort) }
	var initial []string
	for j := range tlsVoters {
		initial = append(initial, name(j)+"="+peerURL(hostName(j)))
	}

	p.Args = append(p.Args,
		"--listen-peer-urls="+peerURL(netns.Host(i)),
		"--initial-advertise-peer-urls="+peerURL(hostName(i)),
		"--initial-cluster="+strings.Join(initial, ","))
	p.Command = append(p.Command,
		"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, s.hostsFile)
}

func (s *tlsSite) publishNames() {
	var hosts []byte
	for i := range tlsVoters {
		hosts = fmt.Appendf(hosts, "%s %s\n", netns.Host(i), hostName(i))
	}
	check(s.t, os.WriteFile(s.hostsFile, hosts, 0o644))
}

func (s *tlsSite) withdrawNames() {
	check(s.t, os.WriteFile(s.hostsFile, []byte("127.0.0.1 localhost\n"), 0o644))
}

func (s *tlsSite) expireCertificates() {
	for _, info := range s.certs {
		check(s.t, s.authority.Expire(info))
	}
}

func (s *tlsSite) renewCertificates() {
	for i, info := range s.certs {
		_, err := s.authority.WriteFiles(filepath.Dir(info.CertFile), netns.Host(i), hostName(i))
		check(s.t, err)
	}
}

func (s *tlsSite) closeFirewalls() {
	s.runOnVoters(fmt.Sprintf(`nft 'add table ip closed
		add chain ip closed input { type filter hook input priority 0; }
		add rule ip closed input tcp dport %d tcp flags == syn drop'`, peerPort))
}

func (s *tlsSite) openFirewalls() { s.runOnVoters("nft delete table ip closed") }

func (s *tlsSite) runOnVoters(command string) {
	for i := range tlsVoters {
		check(s.t, s.Namespaces.Run(s.t.Context(), i, command))
	}
}

// status runs "raftdv status" with the given flags.
func (s *tlsSite) status(flags ...string) (exit int, output string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), poll.Timeout)
	defer cancel()

	// The tests never remove the second member.
	args := []string{"--net=" + s.Namespaces.Path(commandHost), "--", build(s.t, cluster.Tool), "status"}
	args = append(args, "--endpoints="+clientURL(1))
	cmd := exec.CommandContext(ctx, "nsenter", append(args, flags...)...)
	out, _ := cmd.CombinedOutput() // The exit status tells of any error.
	return cmd.ProcessState.ExitCode(), string(out)
}

// awaitExit repeats "raftdv status" until it has the given exit status.
func (s *tlsSite) awaitExit(want int, flags ...string) {
	s.t.Helper()
	s.awaitOutput(want, "", flags...)
}

// awaitOutput is like awaitExit, and also waits for the output to match a regular expression.
func (s *tlsSite) awaitOutput(want int, pattern string, flags ...string) {
	s.t.Helper()
	wanted := regexp.MustCompile(pattern)

	poll.NoError(s.t, fmt.Sprintf("status %v exits with %d and prints %q", flags, want, pattern), func() error {
		exit, output := s.status(flags...)
		if exit != want || !wanted.MatchString(output) {
			return fmt.Errorf("exit status %d:\n%s", exit, output)
		}
		return nil
	})
}

func (s *tlsSite) log(m *cluster.Member) string {
	text, err := os.ReadFile(m.LogPath())
	check(s.t, err)
	return string(text)
}

func TestMemberThatCouldNotReturnIsNotOKToStop(t *testing.T) {
	for name, tc := range map[string]struct {
		inject, repair func(*tlsSite)
		cause, advice  string // regular expressions
	}{
		"certificates": {
			inject: (*tlsSite).expireCertificates,
			repair: (*tlsSite).renewCertificates,
			cause:  "certificate has expired",
			advice: "First give it a valid one",
		},
		"DNS": {
			inject: (*tlsSite).withdrawNames,
			repair: (*tlsSite).publishNames,
			cause:  `lookup m\d\.test`,
			advice: "If the restart is the repair",
		},
		"firewall": {
			inject: (*tlsSite).closeFirewalls,
			repair: (*tlsSite).openFirewalls,
			cause:  "i/o timeout",
			advice: "If the restart is the repair",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTLSSite(t, (*tlsSite).useNames)
			s.awaitExit(0, "--ok-to-stop=m2")

			tc.inject(s)
			for _, m := range s.Members() {
				s.awaitOutput(exitDegraded, m.Name+" cannot open new connections to .*"+tc.cause)
				refusal := "not ok to stop " + m.Name + ": it may not return.*" + tc.cause + ".*" + tc.advice
				s.awaitOutput(exitRefused, refusal, "--ok-to-stop="+m.Name)

				if !regexp.MustCompile(dialWarning + ".*" + tc.cause).MatchString(s.log(m)) {
					t.Errorf("the log of %s lacks a warning with the cause:\n%s", m.Name, m.LogTail())
				}
				check(t, m.WaitReady(t.Context()))
			}
			s.awaitOutput(exitDegraded, `"new_connection_error": ".*`+tc.cause, "--json")

			tc.repair(s)
			s.awaitExit(0)
			s.awaitExit(0, "--ok-to-stop=m2")

			// The yes must be right too.
			second := s.Members()[1]
			second.Stop()
			check(t, second.Restart(t.Context()))
		})
	}
}

func TestMaintenanceLeavesNoWarningAboutNewConnections(t *testing.T) {
	t.Parallel()
	s := newTLSSite(t, func(s *tlsSite, i int, p *cluster.Placement) {
		if i == tlsVoters-1 {
			p.Binary = build(t, cluster.Etcd)
		}
	})

	for _, m := range s.Members() {
		s.awaitExit(0, "--ok-to-stop="+m.Name)
		m.Stop()
		check(t, m.Restart(t.Context()))
	}

	// The replaced member is dead for long enough to fail any number of checks.
	replaced := s.Members()[0]
	replaced.Kill()
	s.checkQuiet(regexp.MustCompile("may not return"))
	check(t, s.Remove(t.Context(), s.Hosts[0]))
	check(t, s.Add(t.Context(), s.Hosts[tlsVoters]))

	s.renewCertificates()
	s.awaitExit(0)
	s.checkQuiet(regexp.MustCompile(dialWarning + "|rejected connection|refused a peer"))
	s.awaitExit(0)
}

// checkQuiet fails if status reports that new connections fail, or if a member logs a line that matches
// unwanted, during the next reportTime.
func (s *tlsSite) checkQuiet(unwanted *regexp.Regexp) {
	s.t.Helper()
	logged := make(map[*cluster.Member]int)
	for _, m := range s.Members() {
		logged[m] = len(s.log(m))
	}

	var output string
	reported := poll.Within(reportTime, func() bool {
		time.Sleep(time.Second)
		_, output = s.status()
		return strings.Contains(output, "cannot open new connections")
	})
	if reported {
		s.t.Errorf("status reports a fault:\n%s", output)
	}

	for m, offset := range logged {
		for line := range strings.Lines(s.log(m)[offset:]) {
			if unwanted.MatchString(line) {
				s.t.Errorf("%s has logged %s", m.Name, line)
			}
		}
	}
}

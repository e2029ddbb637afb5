package main

import (
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/raftdv/status"

	"github.com/raftdv/dv/internal/dev/poll"
)

var (
	started = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	now     = started.Add(2*time.Hour + 3*time.Minute)
)

func at(ago time.Duration) *time.Time { return new(now.Add(-ago)) }

func lanes(control, appends status.Lane) []status.Lane {
	control.Lane, appends.Lane = "control", "append"
	return []status.Lane{control, appends, {Lane: "bulk"}}
}

// healthy returns the state of a member that reaches all its peers over the preferred transport.
func healthy() status.Member {
	s := status.Member{
		Member: 0x8e9e05c52164694d, Cluster: "cdf818194e3a8c32", Incarnation: 1772366400000, Started: started,
		WireMin: 1, WireMax: 1, ClusterFeatures: []string{"row-acks", "snapshots"},
		Elections: &status.Elections{
			Mode:               "on",
			ConfiguredMode:     "on",
			Term:               7,
			LeaderOrCandidate:  0x91bc3c398fb3c146,
			HasLeader:          true,
			Elections:          2,
			FalseSuspicions:    1,
			LeaderSuspectAfter: 400,
			Caution:            &status.Caution{Tolerance: 400, Member: 0xfd422379fda50e48, Pause: 180, Remaining: 725300},
			FalseExit:          &status.FalseExit{Member: 0xfd422379fda50e48, Remaining: 725300},
			Last: &status.LastElection{
				Ended:    *at(65 * time.Second),
				Term:     7,
				Leader:   0x91bc3c398fb3c146,
				Nominee:  0x91bc3c398fb3c146,
				Previous: 0xfd422379fda50e48,
				Reason:   "closed", Rounds: 1, TermRise: 2, Detection: 4.25, Duration: 2.81,
			},
		},
		Fabrics: []status.Fabric{
			{Name: "udp", Address: "10.0.0.1:2380", MaxFrame: 1 << 20}, {Name: "stream", MaxFrame: 32 << 20},
		},
	}
	s.Follower = &status.Follower{EarlyCommits: 120, LeaderCommits: 3, QuorumReads: 80, LeaderReads: 2}
	for i, id := range []fabric.MemberID{0x91bc3c398fb3c146, 0xfd422379fda50e48} {
		s.Peers = append(s.Peers, status.Peer{
			Member: id, URLs: []string{"http://10.0.0.2:2380"}, Route: "udp", ActiveSince: at(time.Duration(i+1) * 95 * time.Second),
			SuspectAfter: 60, ElectionMode: "on", Features: []string{"quorum-reads"},
			Incarnation: 7, WireVersion: 1, Authenticated: true, Links: []status.Link{
				{Fabric: "udp", Up: true, RTT: 41.7, Lanes: lanes(
					status.Lane{Sent: 12, Delivered: 20}, status.Lane{Sent: 90210, Queued: 3, QueuedBytes: 1200})},
				{Fabric: "stream", Up: true, RTT: 60, Lanes: lanes(status.Lane{Sent: 1, Delivered: 2}, status.Lane{Sent: 10})},
			},
		})
	}
	return s
}

// degraded returns the state of a member with many kinds of problems.
func degraded() status.Member {
	s := healthy()
	s.RequireFabric = true
	s.ClusterFeatures = nil
	s.Elections = &status.Elections{
		Mode:              "off",
		ConfiguredMode:    "on",
		ModeReason:        "voter fd422379fda50e48 speaks rafthttp only",
		Term:              7,
		LeaderOrCandidate: 0x91bc3c398fb3c146,
		Suspected:         true,
		AbstainReason:     "position unknown",
	}
	s.Peers[1].Suspected = true
	s.DataCheck = &status.DataCheck{
		Equal: []fabric.MemberID{0x91bc3c398fb3c146}, ComparedIndex: 139, Unchecked: []fabric.MemberID{0xfd422379fda50e48}, ScrubPasses: 7,
		Findings: []status.DataCheckFinding{{
			Member: 0x91bc3c398fb3c146, Fault: status.DataDamaged, Since: *at(time.Minute),
			Text: "member 91bc3c398fb3c146 has a damaged record at revision 51",
		}},
	}
	s.Rollbacks = []status.Rollback{
		{
			Member:   0x91bc3c398fb3c146,
			Time:     *at(time.Second),
			Previous: status.LogPosition{Term: 2, LastTerm: 2, LastIndex: 139},
			Current:  status.LogPosition{Term: 2, LastTerm: 2, LastIndex: 38},
			Count:    1,
		},
		{
			Member:    0xfd422379fda50e48,
			Time:      *at(time.Hour),
			Previous:  status.LogPosition{Term: 7, LastTerm: 2, LastIndex: 38},
			Current:   status.LogPosition{Term: 6, LastTerm: 2, LastIndex: 38},
			Recovered: true,
			Count:     3,
		},
	}
	s.Peers[0].Route, s.Peers[0].Authenticated = "stream", false
	s.Peers[0].Links[0] = status.Link{
		Fabric: "udp", DownReason: "no answer to 5 probes", Retransmissions: 17, Refused: 4,
		Lanes: lanes(status.Lane{Lost: 3, NoCredit: 2}, status.Lane{Lost: 40, NoCredit: 5}),
	}
	p := &s.Peers[1]
	p.Route, p.ActiveSince, p.Paused, p.Authenticated = "rafthttp", nil, true, false
	p.DialError, p.SessionError = "connection refused", "not offered by the peer"
	p.Links[0].Up, p.Links[1].Up, p.Links[1].DownReason = false, false, "connection reset"
	return s
}

func TestStatusTextMatchesGoldenFile(t *testing.T) {
	good := healthy()
	good.Order = &status.Order{
		Delivery:        "ordered",
		View:            3,
		Members:         []fabric.MemberID{good.Member, good.Peers[0].Member, good.Peers[1].Member},
		Member:          true,
		Sent:            120,
		LongestHold:     1.5,
		DeliveredInView: 60,
		Comparisons:     40,
	}

	bad := degraded()
	bad.Order = &status.Order{
		Delivery:        "ordered",
		View:            4,
		Members:         []fabric.MemberID{bad.Member, bad.Peers[0].Member},
		Member:          true,
		Outside:         []fabric.MemberID{bad.Peers[1].Member},
		Sent:            120,
		NotSent:         map[string]uint64{"stalled": 5, "addressee": 12},
		Bypassing:       "stalled",
		BypassEpisodes:  2,
		LastBypass:      *at(3 * time.Second),
		LongestHold:     280,
		DeliveredInView: 1,
		Comparisons:     41,
		Mismatches:      []status.DigestMismatch{{Peer: bad.Peers[0].Member, View: 3, Time: *at(time.Minute)}},
	}

	broken := healthy()
	broken.Fabrics[0] = status.Fabric{Name: "udp", Error: "bind udp 10.0.0.1:2380: address already in use"}
	broken.Peers, broken.Elections = nil, nil
	var b strings.Builder
	err := writeStatus(&b, []endpointStatus{
		{Endpoint: "http://10.0.0.1:2379", Members: []status.Member{good}},
		{Endpoint: "http://10.0.0.2:2379", Members: []status.Member{bad}},
		{Endpoint: "http://10.0.0.3:2379", Members: []status.Member{broken}},
		{Endpoint: "http://10.0.0.4:2379"},
	}, now)
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/status.txt", b.String())
}

// serveStates starts a server that returns the given states at status.DebugPath.
func serveStates(t *testing.T, states ...status.Member) *httptest.Server {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != status.DebugPath || r.Method != http.MethodGet {
			http.NotFound(w, r)
			return
		}
		json.NewEncoder(w).Encode(states)
	})
}

func serve(t *testing.T, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// closingServer returns the address of a server that closes each connection after the first read. A
// server that multiplexes HTTP and gRPC on one port does this when it does not recognize the
// protocol.
func closingServer(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Read(make([]byte, 1<<12))
			c.Close()
		}
	}()
	return l.Addr().String()
}

// patientFlag replaces the default timeout of a command, which a busy machine could exceed.
var patientFlag = "--timeout=" + poll.Timeout.String()

func runStatusCmd(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := newRootCmd()
	var out strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(append([]string{"status", patientFlag}, args...))
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestStatusQueriesAllEndpoints(t *testing.T) {
	a, b := serveStates(t, healthy()), serveStates(t, degraded())
	// The second endpoint has no scheme, which etcdctl also accepts.
	out, err := runStatusCmd(t, "--endpoints", a.URL+"/,"+strings.TrimPrefix(b.URL, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"at " + a.URL, "at " + b.URL, "no answer to 5 probes"} {
		if !strings.Contains(out, want) {
			t.Errorf("output does not contain %q:\n%s", want, out)
		}
	}
}

func TestStatusJSONIncludesFailedEndpoints(t *testing.T) {
	good := serveStates(t, healthy())
	bad := serve(t, http.NotFound)
	out, err := runStatusCmd(t, "--json", "--endpoints", good.URL+","+bad.URL)
	if err == nil {
		t.Error("status succeeded although an endpoint returned 404")
	}
	var report statusJSON
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatalf("decode output: %v\n%s", err, out)
	}
	got := report.Endpoints
	if len(got) != 2 {
		t.Fatalf("got %d endpoints, want 2", len(got))
	}
	if got[0].Error != "" {
		t.Errorf("the first endpoint has the error %q, want none", got[0].Error)
	}
	if len(got[0].Members) != 1 {
		t.Fatalf("the first endpoint has %d members, want 1", len(got[0].Members))
	}
	if rtt := got[0].Members[0].Peers[1].Links[0].RTT; rtt != 41.7 {
		t.Errorf("the link to the second peer has the RTT %v, want 41.7", rtt)
	}
	if got[1].Endpoint != bad.URL || got[1].Members == nil || !strings.Contains(got[1].Error, "--listen-client-urls") {
		t.Errorf("second status = %+v, want no members and an error about the URL", got[1])
	}
}

// A failing endpoint makes the command fail with an error that suggests a fix. The state of the
// other endpoints is still printed.
func TestStatusErrorsSuggestAFix(t *testing.T) {
	tlsServer := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(tlsServer.Close)
	demanding := httptest.NewUnstartedServer(http.NotFoundHandler())
	demanding.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	demanding.StartTLS()
	t.Cleanup(demanding.Close)
	plain := serveStates(t, healthy())
	overTLS := strings.Replace(serveStates(t, healthy()).URL, "http", "https", 1)

	ca := filepath.Join(t.TempDir(), "ca.pem")
	block := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: tlsServer.Certificate().Raw})
	if err := os.WriteFile(ca, block, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		endpoint string
		args     []string
		want     string
	}{
		"connection refused": {"http://127.0.0.1:1", nil, "is the member running"},
		"not etcd":           {serve(t, http.NotFound).URL, nil, "--listen-client-urls"},
		"failing": {
			serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "x", 500) }).URL,
			nil,
			"check the member's log",
		},
		"invalid response": {
			serve(t, func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("hello")) }).URL,
			nil,
			"same raftdv version as the member",
		},
		"needs TLS":            {strings.Replace(tlsServer.URL, "https", "http", 1), nil, "requires TLS: use https://"},
		"no TLS":               {overTLS, nil, "use http://"},
		"closes connection":    {"https://" + closingServer(t), nil, "use http://"},
		"no CA":                {tlsServer.URL, nil, "pass the members' CA bundle with --cacert"},
		"with CA":              {tlsServer.URL, []string{"--cacert", ca}, "--listen-client-urls"},
		"verification skipped": {tlsServer.URL, []string{"--insecure-skip-tls-verify"}, "--listen-client-urls"},
		"no cert":              {demanding.URL, []string{"--insecure-skip-tls-verify"}, "pass --cert and --key"},
		"invalid host":         {"http://a b", nil, "use a URL such as http://"},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := runStatusCmd(t, append(tc.args, "--endpoints", plain.URL+","+tc.endpoint)...)
			if !strings.Contains(out, "at "+plain.URL) {
				t.Errorf("output does not show the healthy endpoint:\n%s", out)
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), tc.endpoint) {
				t.Errorf("error = %v, want it to name the endpoint and contain %q", err, tc.want)
			}
		})
	}
	for name, args := range map[string][]string{
		"cert without key": {"--cert=x"}, "no endpoints": {"--endpoints="}, "no such file": {"--cacert=" + ca + "x"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := runStatusCmd(t, args...); err == nil {
				t.Error("status succeeded, want an error")
			}
		})
	}
}

// Two members that cannot reach each other use a relay even if their direct links are still
// reported as up.
func TestStatusExplainsRelayWhileDirectLinksAreUp(t *testing.T) {
	s := healthy()
	s.Peers[0].Route, s.Peers[0].Relay = mesh.FabricRelay, 0xc
	s.Fabrics = append(s.Fabrics, status.Fabric{Name: mesh.FabricRelay})
	for i := range s.Peers[0].Links {
		s.Peers[0].Links[i].Up = true
	}
	var b strings.Builder
	if err := writeStatus(&b, []endpointStatus{{Endpoint: "http://10.0.0.1:2379", Members: []status.Member{s}}}, now); err != nil {
		t.Fatal(err)
	}
	if want := "udp is not used: the link is up, but the members could not reach each other"; !strings.Contains(b.String(), want) {
		t.Errorf("output does not contain %q:\n%s", want, b.String())
	}
}

// A member without peers exchanges no messages from which to learn the leader, but it must be the
// leader itself.
func TestStatusShowsSingleMemberAsLeader(t *testing.T) {
	started := healthy()
	started.Peers = nil
	started.Elections = &status.Elections{Mode: "on", ConfiguredMode: "on", AbstainReason: "position unknown"}
	left := healthy() // the leader and the other members were removed
	left.Peers = nil
	for name, s := range map[string]status.Member{"started alone": started, "others removed": left} {
		text := strings.Join(electionText(&s, now), "\n")
		if want := "elections on; this is the only member, so it is the leader"; !strings.HasPrefix(text, want) {
			t.Errorf("%s: got %q, want it to begin with %q", name, text, want)
		}
		if strings.Contains(text, "endorse") {
			t.Errorf("%s: output mentions endorsements: %s", name, text)
		}
	}
}

func TestStatusDescribesFirstElection(t *testing.T) {
	s := healthy()
	s.Elections = &status.Elections{Mode: "on", ConfiguredMode: "on", Elections: 1,
		Last: &status.LastElection{Ended: now, Term: 2, Leader: 0xa, Reason: "nobody", Rounds: 1, Detection: 152.2, Duration: 2.5}}
	want := "took 154.7ms in 1 round; 152.2ms without a known leader, 2.5ms to elect 10 in term 2; 1 election in total, 0 false suspicions"
	if got := strings.Join(electionText(&s, now), "\n"); !strings.HasSuffix(got, want) {
		t.Errorf("got %q, want it to end with %q", got, want)
	}
}

func TestStatusExplainsOrderedDelivery(t *testing.T) {
	for want, o := range map[string]status.Order{
		"ordered delivery is inactive: voter b is direct":            {SuspendedReason: "voter b is direct"},
		"waiting for the first view":                                 {},
		"not a member of view 3 (11): waiting to join the next view": {View: 3, Members: []fabric.MemberID{0xb}},
		"view 3 with members 10, 11, 7 frames delivered in order": {
			View:            3,
			Members:         []fabric.MemberID{0xa, 0xb},
			Member:          true,
			DeliveredInView: 7,
		},
	} {
		o.Delivery, want = "ordered", "delivery ordered; "+want
		if got := strings.Join(orderText(&o, now), "\n"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStatusMentionsMessagesOutsideTheOrderForEveryReason(t *testing.T) {
	mentions := func(notSent map[string]uint64) bool {
		o := status.Order{Delivery: "ordered", Sent: 1, NotSent: notSent}
		return strings.Contains(strings.Join(orderText(&o, now), "\n"), "outside the order")
	}

	for _, reason := range engine.BypassReasons {
		if !mentions(map[string]uint64{string(reason): 1}) {
			t.Errorf("the status does not mention a message with the reason %s", reason)
		}
		if status.ExplainBypass(string(reason)) == string(reason) {
			t.Errorf("the reason %s has no explanation", reason)
		}
	}
	if mentions(nil) {
		t.Error("the status mentions messages outside the order, although there were none")
	}
}

func TestStatusReportsErrorOfSingleEndpointOnce(t *testing.T) {
	endpoint := serve(t, http.NotFound).URL
	out, err := runStatusCmd(t, "--endpoints", endpoint)
	if err == nil || !strings.HasPrefix(out, "unknown: ") || strings.Count(out+err.Error(), endpoint) != 1 {
		t.Errorf("status printed %q and returned %v, want the verdict unknown, and the endpoint once", out, err)
	}

	if out, err := runStatusCmd(t, "--json", "--endpoints", endpoint); err == nil || !json.Valid([]byte(out)) {
		t.Errorf("status --json printed %q and returned %v, want JSON and an error", out, err)
	}
}

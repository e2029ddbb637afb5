//go:build e2e || verbs

package examples

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	size = 3
	// A batch of writes consists of batchSize values of valueSize bytes.
	batchSize  = 4
	valueSize  = 32 << 10
	batchBytes = batchSize * valueSize

	// requestTimeout exceeds the examples' own timeouts, so that their errors are seen.
	requestTimeout = 30 * time.Second
	// logTail is the number of bytes of each log that a failed test shows.
	logTail = 6000
)

var everyone = []fabric.MemberID{1, 2, 3}

// A group runs the processes of one example. Each member dials each peer through a proxy of its own.
// Cutting a proxy also stops udp, shm and verbs, which are used only while the control streams work.
type group struct {
	t       *testing.T
	example example
	binary  string
	flags   func(fabric.MemberID) []string

	authority *testcert.Authority
	caFile    string
	proxies   *fabrictest.Proxies
	client    *http.Client
	members   map[fabric.MemberID]*member
	written   int // the keys from 0 to written-1 have been acknowledged
}

type member struct {
	peerAddr   net.Addr
	clientAddr net.Addr
	log        string
	process    *cluster.Process // nil while the member is down
}

// A home holds what a member keeps across restarts.
type home struct {
	dir      string
	certFile string
	keyFile  string
}

// newHome returns an empty directory, and a certificate for the name of member id.
func newHome(t *testing.T, issuer *testcert.Authority, id fabric.MemberID) *home {
	files := issuer.Files(t, fmt.Sprintf("member-%d", id), "127.0.0.1")
	return &home{dir: t.TempDir(), certFile: files.CertFile, keyFile: files.KeyFile}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freeAddr(t *testing.T) net.Addr {
	port, err := cluster.FreePort()
	must(t, err)
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}
}

func newGroup(t *testing.T, e example, binary string, flags func(fabric.MemberID) []string) *group {
	g := &group{
		t:         t,
		example:   e,
		binary:    binary,
		flags:     flags,
		authority: testcert.NewAuthority("members"),
		client:    &http.Client{Transport: &http.Transport{}, Timeout: requestTimeout},
		members:   map[fabric.MemberID]*member{},
	}
	g.caFile = g.authority.Files(t).TrustedCAFile
	for _, id := range everyone {
		log := filepath.Join(t.ArtifactDir(), fmt.Sprintf("member-%d.log", id))
		g.members[id] = &member{peerAddr: freeAddr(t), clientAddr: freeAddr(t), log: log}
	}

	g.proxies = fabrictest.NewProxies(func(id fabric.MemberID) net.Addr { return g.members[id].peerAddr })
	t.Cleanup(g.close)
	for _, from := range everyone {
		for _, to := range everyone {
			if from != to {
				l, err := net.Listen("tcp", "127.0.0.1:0")
				must(t, err)
				g.proxies.Add(from, to, l)
			}
		}
	}
	return g
}

func (g *group) close() {
	for _, id := range everyone {
		if g.t.Failed() {
			log, _ := os.ReadFile(g.members[id].log) // It is absent if the member never started.
			g.t.Logf("log of member %d:\n%s", id, log[max(0, len(log)-logTail):])
		}
	}

	for _, id := range everyone {
		g.kill(id)
	}
	g.proxies.Close()
	g.client.CloseIdleConnections()
}

// args returns the flags of member id. Impostors too trust the group's authority, so that it is the others who
// must refuse.
func (g *group) args(id fabric.MemberID, h *home) []string {
	m := g.members[id]
	var urls []string
	for _, to := range everyone {
		addr := m.peerAddr
		if to != id {
			addr = g.proxies.Addr(id, to)
		}
		urls = append(urls, "https://"+addr.String())
	}

	return append(g.flags(id),
		fmt.Sprintf("--id=%d", id),
		g.example.urlsFlag+"="+strings.Join(urls, ","),
		"--listen="+m.clientAddr.String(),
		"--dir="+h.dir,
		"--ca-file="+g.caFile,
		"--cert-file="+h.certFile,
		"--key-file="+h.keyFile,
	)
}

// startNew starts a member for the first time, and makes it a voter. Member 1 must be the first.
func (g *group) startNew(id fabric.MemberID, h *home) {
	if g.example.grows && id == 1 {
		found := exec.CommandContext(g.t.Context(), g.binary, append([]string{"found"}, g.args(id, h)...)...)
		if output, err := found.CombinedOutput(); err != nil {
			g.t.Fatalf("found the group: %v: %s", err, output)
		}
	}

	g.start(id, h)
	if g.example.grows && id != 1 {
		poll.NoError(g.t, fmt.Sprintf("member %d is a voter", id), func() error {
			_, err := g.request(1, http.MethodPut, fmt.Sprintf("/?voter=%d", id), "")
			return err
		})
	}
}

func (g *group) start(id fabric.MemberID, h *home) {
	m := g.members[id]
	process, err := cluster.StartProcess(g.binary, g.args(id, h), nil, m.log, nil)
	must(g.t, err)
	m.process = process
}

func (g *group) kill(id fabric.MemberID) {
	if m := g.members[id]; m.process != nil {
		m.process.End(syscall.SIGKILL, 0)
		m.process = nil
	}
}

// request sends one request to a member, and returns the body of a successful response.
func (g *group) request(id fabric.MemberID, method, path, body string) ([]byte, error) {
	m := g.members[id]
	if !m.process.Running() {
		g.t.Fatalf("member %d has exited", id)
	}

	url := "http://" + m.clientAddr.String() + path
	req, err := http.NewRequestWithContext(g.t.Context(), method, url, strings.NewReader(body))
	must(g.t, err)
	resp, err := g.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return text, err
}

func valueOf(key int) string { return strings.Repeat(fmt.Sprintf("%08d", key), valueSize/8) }

// write writes the next key through a member. It repeats a write that fails.
func (g *group) write(id fabric.MemberID) {
	g.t.Helper()
	poll.NoError(g.t, fmt.Sprintf("member %d acknowledges a write", id), func() error {
		_, err := g.request(id, http.MethodPut, fmt.Sprint("/", g.written), valueOf(g.written))
		if err != nil {
			g.t.Logf("member %d: %v", id, err)
		}
		return err
	})
	g.written++
}

func (g *group) writeBatch(id fabric.MemberID) {
	g.t.Helper()
	for range batchSize {
		g.write(id)
	}
}

// awaitValues waits until a member has all acknowledged writes from the key first on.
func (g *group) awaitValues(id fabric.MemberID, first int) {
	g.t.Helper()
	for key := first; key < g.written; key++ {
		poll.NoError(g.t, fmt.Sprintf("member %d has key %d", id, key), func() error {
			value, err := g.request(id, http.MethodGet, fmt.Sprint("/", key), "")
			if err == nil && strings.TrimSpace(string(value)) != valueOf(key) {
				g.t.Fatalf("member %d: key %d has the wrong value %.40q", id, key, value)
			}
			return err
		})
	}
}

// state returns a member's status, as soon as it serves one.
func (g *group) state(id fabric.MemberID) status.Member {
	g.t.Helper()
	var states []status.Member
	poll.NoError(g.t, fmt.Sprintf("member %d serves its status", id), func() error {
		text, err := g.request(id, http.MethodGet, status.DebugPath, "")
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &states)
	})
	return states[0]
}

// awaitPeer waits until what member id reports about a peer satisfies ok.
func (g *group) awaitPeer(id, peer fabric.MemberID, what string, ok func(status.Peer) bool) {
	g.t.Helper()
	poll.NoError(g.t, fmt.Sprintf("member %d reports %s for member %d", id, what, peer), func() error {
		peers := g.state(id).Peers
		for _, p := range peers {
			if p.Member == peer && ok(p) {
				return nil
			}
		}
		return fmt.Errorf("its peers are %+v", peers)
	})
}

// leader returns the raft leader according to member 1. If there is none, it returns 1.
func (g *group) leader() fabric.MemberID {
	elections := g.state(1).Elections
	for _, id := range everyone {
		if elections != nil && elections.LeaderOrCandidate == id {
			return id
		}
	}
	return 1
}

// traffic counts the bytes that a member has received over one route, and over all others.
type traffic struct {
	onRoute   int
	elsewhere int
}

func (g *group) received(id fabric.MemberID, route string) traffic {
	var sum traffic
	for _, peer := range g.state(id).Peers {
		for _, link := range peer.Links {
			if link.Fabric == route {
				sum.onRoute += int(link.BytesReceived)
			} else {
				sum.elsewhere += int(link.BytesReceived)
			}
		}
	}
	return sum
}

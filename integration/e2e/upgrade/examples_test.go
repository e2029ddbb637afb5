//go:build long

package upgrade

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// stopTimeout is how long a member may take to stop before it is killed.
	stopTimeout = 20 * time.Second
	// logTail is the number of bytes of each log that a failed test shows.
	logTail = 4000
)

// An example is a program that serves a key-value store over HTTP.
type example struct {
	program cluster.Program
	keyPath string // precedes a key in a URL
	grows   bool   // the group is founded at one member, which adds the others
	// flags returns a member's flags other than --id and --dir, given the addresses of all members.
	flags func(member int, peers, clients []string) []string
}

func urls(addresses []string) string { return "http://" + strings.Join(addresses, ",http://") }

var (
	kv = example{
		program: cluster.Program{Name: "kv", Package: "github.com/raftdv/dv/raftdv/examples/kv"},
		flags: func(member int, peers, clients []string) []string {
			return []string{"--cluster=" + urls(peers), "--listen=" + clients[member], "--snapshot-every=50"}
		},
	}
	shards = example{
		program: cluster.Program{Name: "shards", Package: "github.com/raftdv/dv/raftdv/multiraft/examples/shards"},
		keyPath: "keys/",
		flags: func(_ int, peers, clients []string) []string {
			return []string{"--peers=" + strings.Join(peers, ","), "--apis=" + strings.Join(clients, ","), "--keep-log=8"}
		},
	}
	table = example{
		program: cluster.Program{Name: "table", Package: "github.com/raftdv/dv/ordered/examples/table"},
		grows:   true,
		flags: func(member int, peers, clients []string) []string {
			return []string{"--peers=" + urls(peers), "--listen=" + clients[member], "--durable", "--max-history=16384"}
		},
	}
)

// An exampleStore is the processes of an example.
type exampleStore struct {
	example
	t         *testing.T
	dir       string
	client    *http.Client
	peers     []string
	clients   []string
	processes [size]*cluster.Process
}

func freeAddress(t *testing.T) string {
	port, err := cluster.FreePort()
	must(t, err)
	return fmt.Sprint("127.0.0.1:", port)
}

func startExample(t *testing.T, e example, binary string) *exampleStore {
	s := &exampleStore{example: e, t: t, dir: t.TempDir(), client: &http.Client{Transport: &http.Transport{}}}
	for range size {
		s.peers = append(s.peers, freeAddress(t))
		s.clients = append(s.clients, freeAddress(t))
	}
	t.Cleanup(s.close)

	if e.grows {
		found := exec.CommandContext(t.Context(), binary, append([]string{"found"}, s.args(0)...)...)
		if out, err := found.CombinedOutput(); err != nil {
			t.Fatalf("found the group: %v: %s", err, out)
		}
	}
	for member := range size {
		s.start(member, binary)
		if e.grows && member > 0 {
			poll.NoError(t, "the member is a voter", func() error {
				return s.put(t.Context(), 0, fmt.Sprint("?voter=", member+1), "")
			})
		}
	}
	return s
}

func (s *exampleStore) close() {
	s.client.CloseIdleConnections()
	for member, p := range s.processes {
		if p != nil {
			p.End(syscall.SIGKILL, 0)
		}
		if s.t.Failed() {
			log, _ := os.ReadFile(s.logPath(member)) // It is absent if the member never started.
			s.t.Logf("log of member %d:\n%s", member, log[max(0, len(log)-logTail):])
		}
	}
}

func (s *exampleStore) args(member int) []string {
	dir := filepath.Join(s.dir, fmt.Sprint(member))
	return append(s.flags(member, s.peers, s.clients), fmt.Sprint("--id=", member+1), "--dir="+dir)
}

func (s *exampleStore) logPath(member int) string {
	return filepath.Join(s.dir, fmt.Sprint(member, ".log"))
}

func (s *exampleStore) start(member int, binary string) {
	p, err := cluster.StartProcess(binary, s.args(member), nil, s.logPath(member), nil)
	must(s.t, err)
	s.processes[member] = p
}

func (s *exampleStore) stop(member int, signal syscall.Signal) {
	s.processes[member].End(signal, stopTimeout)
}

func (s *exampleStore) put(ctx context.Context, member int, key, value string) error {
	_, err := s.request(ctx, member, http.MethodPut, key, value)
	return err
}

func (s *exampleStore) get(ctx context.Context, member int, key string) (string, error) {
	value, err := s.request(ctx, member, http.MethodGet, key, "")
	return strings.TrimSuffix(value, "\n"), err
}

func (s *exampleStore) request(ctx context.Context, member int, method, key, body string) (string, error) {
	url := "http://" + s.clients[member] + "/" + s.keyPath + key
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return "", errNoKey
	case resp.StatusCode >= http.StatusMultipleChoices:
		return "", fmt.Errorf("%s %s: %s: %s", method, key, resp.Status, text)
	}
	return string(text), err
}

//go:build long

package clients

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const configMaps = "/api/v1/namespaces/default/configmaps"

// An apiServer is a kube-apiserver on loopback.
type apiServer struct {
	*testCluster
	url  string
	http *http.Client
}

// startAPIServer starts an API server that logs in to the cluster with the name in its certificate.
func (c *testCluster) startAPIServer() *apiServer {
	flags := c.Flags()
	text, err := os.ReadFile(flags["cert"])
	c.check(err)
	block, _ := pem.Decode(text)
	certificate, err := x509.ParseCertificate(block.Bytes)
	c.check(err)

	user := certificate.Subject.CommonName
	c.check(errorOf(c.client().UserAddWithOptions(c.ctx, user, "", &clientv3.UserAddOptions{NoPassword: true})))
	c.check(errorOf(c.client().UserGrantRole(c.ctx, user, "root")))

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	c.check(err)
	listener.Close()
	dir := c.t.TempDir()
	c.check(os.WriteFile(dir+"/tokens", []byte("token,admin,1,system:masters\n"), 0o600))

	process, err := cluster.StartProcess("kube-apiserver", []string{
		"--etcd-servers=" + strings.Join(c.Endpoints(), ","),
		"--etcd-cafile=" + flags["cacert"], "--etcd-certfile=" + flags["cert"], "--etcd-keyfile=" + flags["key"],
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
		fmt.Sprint("--secure-port=", listener.Addr().(*net.TCPAddr).Port),
		"--cert-dir=" + dir, "--token-auth-file=" + dir + "/tokens", "--service-cluster-ip-range=10.96.0.0/24",
		"--service-account-key-file=" + flags["cert"], "--service-account-signing-key-file=" + flags["key"],
		"--service-account-issuer=https://localhost",
	}, nil, filepath.Join(c.t.ArtifactDir(), "kube-apiserver.log"), nil)
	c.check(err)
	c.t.Cleanup(func() { process.End(syscall.SIGKILL, 0) })

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	c.t.Cleanup(transport.CloseIdleConnections)
	return &apiServer{testCluster: c, url: "https://" + listener.Addr().String(), http: &http.Client{Transport: transport}}
}

// do sends a request about the ConfigMaps, and returns the body of a successful response.
func (s *apiServer) do(ctx context.Context, method, query, body string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+configMaps+"?"+query, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer token")
	request.Header.Set("Content-Type", "application/json")

	response, err := s.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices && response.StatusCode != http.StatusConflict {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s: %s", response.Status, text)
	}
	return response.Body, nil
}

func (s *apiServer) create(name string) {
	poll.NoError(s.t, "the creation of "+name, func() error {
		body, err := s.do(s.ctx, http.MethodPost, "", fmt.Sprintf(`{"metadata":{"name":%q}}`, name))
		if err != nil {
			return err
		}
		return body.Close()
	})
}

type object struct {
	Metadata struct{ Name, ResourceVersion string }
	Items    []object
}

func (s *apiServer) list(query string) (names []string, version string, err error) {
	body, err := s.do(s.ctx, http.MethodGet, query, "")
	if err != nil {
		return nil, "", err
	}
	defer body.Close()

	var list object
	err = json.NewDecoder(body).Decode(&list)
	for _, item := range list.Items {
		names = append(names, item.Metadata.Name)
	}
	return names, list.Metadata.ResourceVersion, err
}

// An informer follows the ConfigMaps as a controller does. It lists them again only if its watch reports an error.
type informer struct {
	mu      sync.Mutex
	names   []string
	created []string // those that a watch has announced
}

func (s *apiServer) startInformer() *informer {
	i := new(informer)
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	s.t.Cleanup(func() { cancel(); running.Wait() })

	running.Go(func() {
		for version := ""; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if version != "" {
				version = i.watch(ctx, s, version)
			} else if names, listed, err := s.list("resourceVersion=0"); err == nil {
				i.mu.Lock()
				i.names = names
				i.mu.Unlock()
				version = listed
			}
		}
	})
	return i
}

// watch applies the events after version, and returns the version from which to go on, or "" after an error event.
func (i *informer) watch(ctx context.Context, s *apiServer, version string) string {
	body, err := s.do(ctx, http.MethodGet, "watch=1&resourceVersion="+version, "")
	if err != nil {
		return version
	}
	defer body.Close()

	for events := json.NewDecoder(body); ; {
		var event struct {
			Type   string
			Object object
		}
		if events.Decode(&event) != nil {
			return version
		}
		if event.Type == "ERROR" {
			return ""
		}

		i.mu.Lock()
		i.names = append(i.names, event.Object.Metadata.Name)
		i.created = append(i.created, event.Object.Metadata.Name)
		i.mu.Unlock()
		version = event.Object.Metadata.ResourceVersion
	}
}

// expect waits until both kinds of list and the informer have the given names. It then creates last, which a watch
// must announce.
func (s *apiServer) expect(i *informer, names []string, last string) {
	s.t.Helper()
	agree := func(want, announced []string) error {
		cached, _, cacheErr := s.list("resourceVersion=0")
		consistent, _, err := s.list("")

		i.mu.Lock()
		defer i.mu.Unlock()
		for _, got := range [][]string{cached, consistent, i.names} {
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				return fmt.Errorf("want %q; the cache has %q (%v), a consistent list %q (%v), and the informer %q",
					want, cached, cacheErr, consistent, err, i.names)
			}
		}
		if announced != nil && !slices.Contains(i.created, announced[0]) {
			return fmt.Errorf("no watch has announced %s", announced[0])
		}
		return nil
	}

	poll.NoError(s.t, "the lists follow etcd", func() error { return agree(names, nil) })
	s.create(last)
	poll.NoError(s.t, "the watch follows etcd", func() error { return agree(append(names, last), []string{last}) })
}

func TestAPIServerFollowsRestoresOfOlderAndNewerBackupAfterRecovery(t *testing.T) {
	testenv.Require(t, testenv.Programs("kube-apiserver")...)
	c, env := recoverWithPasswords(t)
	c.ctx = t.Context()
	save := func() string {
		r, err := runBackup(c.backupCommand("--user=root:secret", t.TempDir()))
		c.check(err)
		return r.Path
	}

	s := c.startAPIServer()
	s.create("monday")
	older := save()
	informer := s.startInformer()
	s.expect(informer, []string{"monday"}, "tuesday")
	newer := save()
	s.create("wednesday")

	c.restoreAsDocumented(older, c.Members()[0], env...)
	s.expect(informer, []string{"monday"}, "after-first")

	// No host remembers the revisions of the first restore.
	for _, m := range c.Members() {
		m.Kill()
		c.check(os.RemoveAll(m.DataDir()))
	}
	c.restoreAsDocumented(newer, c.Members()[1], env...)
	s.expect(informer, []string{"monday", "tuesday"}, "after-second")

	c.restoreAsDocumented(older, c.Members()[2], env...)
	s.expect(informer, []string{"monday"}, "after-third")
}

// BenchmarkRestore restores a backup of 1 GB with etcd-dv and etcdutl in turn, and reports the ratio of their times.
func BenchmarkRestore(b *testing.B) {
	for name, valueSize := range map[string]int{"1MB": 1e6, "1KB": 900} {
		b.Run(name, func(b *testing.B) { benchmarkRestore(b, valueSize) })
	}
}

func benchmarkRestore(b *testing.B, valueSize int) {
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	run := func(p cluster.Program, args ...string) (seconds float64) {
		path, err := cluster.Build(b.Context(), p)
		check(err)
		began := time.Now()
		if output, err := exec.CommandContext(b.Context(), path, args...).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, output)
		}
		return time.Since(began).Seconds()
	}

	server, err := cluster.Build(b.Context(), cluster.EtcdDV)
	check(err)
	c, err := cluster.New(b.Context(), cluster.Config{Binary: server, Size: 1, Args: []string{"--max-txn-ops=2000"}})
	check(err)
	defer c.Close()
	cli, err := c.Client()
	check(err)
	defer cli.Close()

	value := strings.Repeat("x", valueSize)
	for i := range 1000 {
		puts := make([]clientv3.Op, 1e6/valueSize)
		for j := range puts {
			puts[j] = clientv3.OpPut(fmt.Sprint(i, "/", j), value)
		}
		check(errorOf(cli.Txn(b.Context()).Then(puts...).Commit()))
	}

	m := c.Members()[0]
	m.Kill()
	file := filepath.Join(b.TempDir(), "backup.db")
	b.Logf("save: %.2f s", run(cluster.EtcdDV, "save", "--data-dir="+m.DataDir(), file))

	restore := func(p cluster.Program, args ...string) float64 {
		check(os.RemoveAll(m.DataDir()))
		syscall.Sync()
		return run(p, append(args, "--data-dir="+m.DataDir(), file)...)
	}
	var own, stock float64
	for b.Loop() {
		ours := restore(cluster.EtcdDV, "restore", "--name="+m.Name)
		theirs := restore(cluster.Etcdutl, "snapshot", "restore", "--bump-revision=1000000000", "--mark-compacted")
		b.Logf("etcd-dv: %.2f s, etcdutl: %.2f s", ours, theirs)
		own += ours
		stock += theirs
	}
	b.ReportMetric(own/stock, "time/etcdutl")
}

package clusterbench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// kubeURL is valid in the API server's network namespace, which only the benchmark enters.
	kubeURL    = "https://127.0.0.1:6443"
	kubeToken  = "bench"
	configMaps = "/api/v1/namespaces/default/configmaps"

	kubeStartTimeout = 2 * time.Minute
	kubePollInterval = 200 * time.Millisecond
	// kubeLogTail is how many bytes of its log explain why an API server has not started.
	kubeLogTail = 2000
)

// A kubeAPIServer is a process of Kubernetes' API server, with a client for it.
type kubeAPIServer struct {
	process *cluster.Process
	client  *http.Client
}

// startKubeAPIServer starts an API server beside the first member of s, and waits until it serves. It uses all members,
// and has only the flags that it requires. The caller must stop it.
func startKubeAPIServer(ctx context.Context, binary string, s *system) (*kubeAPIServer, error) {
	dir := filepath.Join(s.cluster.Dir(), "kube-apiserver")
	tokens, log := filepath.Join(dir, "tokens.csv"), filepath.Join(dir, "log")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	serving, err := cluster.Certificates(dir)
	if err := errors.Join(err, os.WriteFile(tokens, []byte(kubeToken+",bench,bench,system:masters\n"), 0o600)); err != nil {
		return nil, err
	}
	clientTLS, err := serving.ClientConfig()
	if err != nil {
		return nil, err
	}

	namespace := s.site.Namespaces.Path(0)
	etcd := s.cluster.Flags()
	process, err := cluster.StartProcess("nsenter", []string{
		"--net=" + namespace, "--", binary,
		"--etcd-servers=" + strings.Join(s.cluster.Endpoints(), ","),
		"--etcd-cafile=" + etcd["cacert"], "--etcd-certfile=" + etcd["cert"], "--etcd-keyfile=" + etcd["key"],
		"--bind-address=127.0.0.1", "--advertise-address=" + netns.Host(0), "--service-cluster-ip-range=172.30.0.0/16",
		"--tls-cert-file=" + serving.CertFile, "--tls-private-key-file=" + serving.KeyFile, "--token-auth-file=" + tokens,
		"--service-account-issuer=bench",
		"--service-account-key-file=" + serving.CertFile, "--service-account-signing-key-file=" + serving.KeyFile,
	}, nil, log, nil)
	if err != nil {
		return nil, err
	}

	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return netns.Inside(namespace, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, address) })
	}
	transport := &http.Transport{TLSClientConfig: clientTLS, ForceAttemptHTTP2: true, DialContext: dial}
	k := &kubeAPIServer{process: process, client: &http.Client{Transport: transport, Timeout: requestTimeout}}

	if err := k.awaitReady(ctx); err != nil {
		k.stop()
		text, _ := os.ReadFile(log)
		return nil, fmt.Errorf("start %s beside the %s cluster: %w\n%s", binary, s.name, err, text[max(len(text)-kubeLogTail, 0):])
	}
	return k, nil
}

func (k *kubeAPIServer) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, kubeStartTimeout)
	defer cancel()

	for {
		_, readyErr := k.do(ctx, http.MethodGet, "/readyz", "")
		_, namespaceErr := k.do(ctx, http.MethodGet, "/api/v1/namespaces/default", "")
		err := errors.Join(readyErr, namespaceErr)
		switch {
		case err == nil:
			return nil
		case !k.process.Running():
			return errors.New("it has exited")
		case !task.Sleep(ctx, kubePollInterval):
			return err
		}
	}
}

func (k *kubeAPIServer) stop() {
	k.client.CloseIdleConnections()
	k.process.End(syscall.SIGKILL, requestTimeout)
}

// do sends one request, and returns the body of its response.
func (k *kubeAPIServer) do(ctx context.Context, method, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, kubeURL+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+kubeToken)
	req.Header.Set("Content-Type", "application/json")

	resp, err := k.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %.300s", method, path, resp.Status, data)
	}
	return data, err
}

// A configMap is an object that one client at a time writes and reads.
type configMap struct {
	name    string
	version string // its resourceVersion, or empty if it does not exist yet
	writes  int
}

// configMapPayload gives an object 2 KiB.
var configMapPayload = strings.Repeat("x", 2<<10)

// write creates c, or updates it on the condition that it is unchanged, as a controller does.
func (k *kubeAPIServer) write(ctx context.Context, c *configMap) (err error) {
	method, path := http.MethodPut, configMaps+"/"+c.name
	if c.version == "" {
		method, path = http.MethodPost, configMaps
	}

	c.writes++
	body := fmt.Sprintf(`{"metadata": {"name": %q, "resourceVersion": %q}, "data": {"write": "%d", "payload": %q}}`,
		c.name, c.version, c.writes, configMapPayload)
	c.version, err = resourceVersion(k.do(ctx, method, path, body))
	return err
}

// read gets c from etcd, and checks that it has the last write.
func (k *kubeAPIServer) read(ctx context.Context, c *configMap) error {
	version, err := resourceVersion(k.do(ctx, http.MethodGet, configMaps+"/"+c.name, ""))
	if err == nil && version != c.version {
		return fmt.Errorf("%w: the ConfigMap %s has the version %s, want %s", errStaleRead, c.name, version, c.version)
	}
	return err
}

func resourceVersion(response []byte, err error) (string, error) {
	if err != nil {
		return "", err
	}

	var object struct {
		Metadata struct{ ResourceVersion string }
	}
	err = json.Unmarshal(response, &object)
	return object.Metadata.ResourceVersion, err
}

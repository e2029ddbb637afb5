//go:build long

package etcddv

import (
	"context"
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

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// versionText is part of the response to GET /version.
const versionText = `"etcdserver"`

// expand replaces the variables in a script or configuration. $front is the address of a proxy.
func (c *testCluster) expand(text, dir, front string) string {
	info := c.certificates()
	return strings.NewReplacer(
		"$ca", info.TrustedCAFile, "$cert", info.CertFile, "$key", info.KeyFile, "$dir", dir, "$front", front,
		"$member", strings.TrimPrefix(c.Members()[0].ClientURL, "https://"),
	).Replace(text)
}

// nodeConnect begins a script for Node.js, whose settings are as empty as grpc-go's.
const nodeConnect = `
	const http2 = require('node:http2'), fs = require('node:fs');
	const member = http2.connect('https://$member', {
		ca: fs.readFileSync('$ca'), cert: fs.readFileSync('$cert'), key: fs.readFileSync('$key'),
	});
`

func TestHTTP2ClientsStayWithNetHTTP(t *testing.T) {
	const (
		curl    = "curl --fail --silent --show-error --noproxy * --http2 --cacert $ca --cert $cert --key $key "
		nodeGet = `const get = () => member.request({':path': '/version'}).on('end', () => member.close()).pipe(process.stdout);`
	)
	for name, command := range map[string][]string{
		"curl":             strings.Fields(curl + "https://$member/version"),
		"node":             {"node", "-e", nodeConnect + nodeGet + "get();"},
		"node after pings": {"node", "-e", nodeConnect + nodeGet + "member.on('localSettings', () => member.ping(get));"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.Require(t, testenv.Programs(command[0])...)
			c := startSharedPort(t)
			for i := range command {
				command[i] = c.expand(command[i], "", "")
			}

			ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
			defer cancel()
			moved := c.movedDuring(func() {
				out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
				if err != nil || !strings.Contains(string(out), versionText) {
					t.Errorf("got %v: %s", err, out)
				}
			})
			if moved != 0 {
				t.Errorf("%d connections have moved", moved)
			}
		})
	}
}

// proxies accept HTTP/2 without TLS, and forward it to the member under TLS.
var proxies = map[string]struct{ args, config string }{
	"haproxy": {"-db -f $dir/config", `
		defaults
			mode http
			timeout connect 1m
			timeout client 1m
			timeout server 1m
		listen etcd
			bind $front proto h2
			http-reuse always
			server member $member ssl alpn h2 ca-file $ca crt $dir/both.pem
`},

	"nginx": {"-e stderr -p $dir -c $dir/config", `
		daemon off;
		master_process off;
		pid $dir/pid;
		events {}
		http {
			access_log off;
			client_body_temp_path $dir;
			proxy_temp_path $dir;
			fastcgi_temp_path $dir;
			scgi_temp_path $dir;
			uwsgi_temp_path $dir;
			upstream member { server $member; keepalive 1; }
			server {
				listen $front http2;
				location / {
					grpc_pass grpcs://member;
					grpc_ssl_certificate $cert;
					grpc_ssl_certificate_key $key;
				}
			}
		}
`},

	// This proxy differs from grpc-go only in how it compresses headers. It acknowledges the member's settings
	// before its first request, and keeps the order of the fields.
	"node": {"$dir/config", nodeConnect + `
		const proxy = http2.createServer().on('stream', (down, headers) => {
			const up = member.request(headers, {endStream: false});
			let trailers = {};
			up.on('trailers', t => trailers = t).on('response', response => {
				down.respond(response, {waitForTrailers: true});
				up.pipe(down.on('wantTrailers', () => down.sendTrailers(trailers)));
			});
			down.pipe(up);
		});
		const [host, port] = '$front'.split(':');
		member.on('localSettings', () => proxy.listen(port, host));
`},
}

// startProxy starts one of the proxies in front of the first member, and returns its address.
func (c *testCluster) startProxy(name string) string {
	port, err := cluster.FreePort()
	c.check(err)
	dir, front := c.t.TempDir(), fmt.Sprint("127.0.0.1:", port)

	var both []byte
	for _, path := range []string{c.certificates().CertFile, c.certificates().KeyFile} {
		pem, err := os.ReadFile(path)
		c.check(err)
		both = append(both, pem...)
	}
	c.check(os.WriteFile(filepath.Join(dir, "both.pem"), both, 0o600))
	c.check(os.WriteFile(filepath.Join(dir, "config"), []byte(c.expand(proxies[name].config, dir, front)), 0o600))

	log := filepath.Join(dir, "log")
	p, err := cluster.StartProcess(name, strings.Fields(c.expand(proxies[name].args, dir, front)), os.Environ(), log, nil)
	c.check(err)
	c.t.Cleanup(func() {
		p.End(syscall.SIGTERM, poll.Timeout)
		if text, _ := os.ReadFile(log); c.t.Failed() {
			c.t.Logf("%s has logged:\n%s", name, text)
		}
	})

	poll.Until(c.t, name+" listens", func() bool {
		if !p.Running() {
			c.t.Fatalf("%s has exited", name)
		}
		conn, err := net.Dial("tcp", front)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	return front
}

func TestProxyMaySendHTTPAfterGRPC(t *testing.T) {
	for name := range proxies {
		t.Run(name, func(t *testing.T) {
			testenv.Require(t, testenv.Programs(name)...)
			c := startSharedPort(t)
			front := "http://" + c.startProxy(name)

			cli, err := clientv3.New(clientv3.Config{Endpoints: []string{front}})
			c.check(err)
			defer cli.Close()
			web := &http.Transport{Protocols: new(http.Protocols)}
			web.Protocols.SetUnencryptedHTTP2(true)
			defer web.CloseIdleConnections()

			moved := c.movedDuring(func() {
				c.repeat("a put passes the proxy", func(ctx context.Context) error { return c.putNewKey(ctx, cli) })

				resp, err := (&http.Client{Transport: web, Timeout: poll.Timeout}).Get(front + "/version")
				c.check(err)
				defer resp.Body.Close()
				if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), versionText) {
					t.Errorf("got %s and %v: %s", resp.Status, err, body)
				}
			})
			if moved != 0 {
				t.Errorf("%d connections have moved", moved)
			}
		})
	}
}

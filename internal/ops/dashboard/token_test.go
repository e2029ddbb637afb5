package dashboard

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/ops/adminclient"
)

var nowhere = []string{"127.0.0.1:1"}

func startWith(t *testing.T, client adminclient.Config, tokenFile string) *Dashboard {
	t.Helper()
	d, err := Start(Config{Listen: "127.0.0.1:0", Client: client, TokenFile: tokenFile})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d
}

func expectStatus(t *testing.T, url string, want int) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()

	if resp.StatusCode != want || resp.Header.Get("Referrer-Policy") != "no-referrer" {
		t.Errorf("GET %s: got %s with the headers %v, want status %d and no referrer", url, resp.Status, resp.Header, want)
	}
}

func TestDashboardWithCredentialsRequiresItsToken(t *testing.T) {
	tokens := map[string]bool{}
	for _, client := range []adminclient.Config{
		{Endpoints: nowhere, User: "root:secret"},
		{Endpoints: []string{"http://proxy:secret@127.0.0.1:1"}},
		{Endpoints: []string{"unix://" + filepath.Join(t.TempDir(), "socket")}},
	} {
		d := startWith(t, client, "")
		if !validToken.MatchString(d.token) || tokens[d.token] {
			t.Errorf("%v: the token %q is short, or was used before", client.Endpoints, d.token)
		}
		tokens[d.token] = true

		root := "http://" + d.address.String() + "/"
		for _, path := range []string{"", "main.js", "view?window=1m"} {
			for _, wrong := range []string{"", "/", d.token[1:] + "/", d.token + "x/", "x/../"} {
				expectStatus(t, root+wrong+path, http.StatusForbidden)
			}
			expectStatus(t, d.URL()+path, http.StatusOK)
		}
		expectStatus(t, root+d.token, http.StatusOK)
	}
}

func TestTokenFileKeepsAProxyWorkingAcrossRestarts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	first := startWith(t, adminclient.Config{Endpoints: nowhere}, file)
	first.Close()
	if info, err := os.Stat(file); err != nil || (runtime.GOOS != "windows" && info.Mode().Perm() != 0o600) {
		t.Errorf("Stat() = %v, %v, want a file that only its owner can read", info, err)
	}

	d := startWith(t, adminclient.Config{Endpoints: nowhere}, file)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: d.address.String(), Path: "/" + first.token})
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	proxy := httptest.NewServer(http.StripPrefix("/etcd", forward))
	defer proxy.Close()

	for _, path := range []string{"", "index.html", "main.js", "view?window=1m"} {
		expectStatus(t, proxy.URL+"/etcd/"+path, http.StatusOK)
	}
	expectStatus(t, "http://"+d.address.String(), http.StatusForbidden)
}

func TestWeakTokenIsRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	for _, token := range []string{"", "short", "long enough, but not fit for a URL"} {
		if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Start(Config{Listen: "127.0.0.1:0", Client: adminclient.Config{Endpoints: nowhere}, TokenFile: file})
		if err == nil || !strings.Contains(err.Error(), "--token-file") {
			t.Errorf("Start() with the token %q = %v, want an error that names --token-file", token, err)
		}
	}
}

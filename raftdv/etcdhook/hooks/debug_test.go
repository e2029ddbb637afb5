package hooks

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
)

// guardedServer accepts any client with TLS state, and any token that begins with "valid".
type guardedServer struct {
	Server
	clientURL string
	store     switchedAuthStore
}

type switchedAuthStore struct {
	auth.AuthStore
	enabled bool
}

func (s switchedAuthStore) IsAuthEnabled() bool { return s.enabled }

func (s guardedServer) AuthStore() auth.AuthStore { return s.store }
func (s guardedServer) AppliedIndex() uint64      { return 7 }

func (s guardedServer) Config() config.ServerConfig {
	return config.ServerConfig{ClientURLs: types.MustNewURLs([]string{s.clientURL})}
}

func (s guardedServer) AuthInfoFromCtx(ctx context.Context) (*auth.AuthInfo, error) {
	_, hasTLS := peer.FromContext(ctx)
	token := strings.Join(metadata.ValueFromIncomingContext(ctx, "token"), "")
	if hasTLS || strings.HasPrefix(token, "valid") {
		return &auth.AuthInfo{Username: "alice"}, nil
	}
	return nil, nil
}

func TestDebugPageRequiresTheCredentialsOfAClient(t *testing.T) {
	const (
		plain  = "http://m:1"
		secure = "https://m:1"
	)
	tr := compat.New(&rafthttp.Transport{ID: 1}, transport.Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}})
	tr.Raft = struct{ transport.Raft }{} // A member without peers does not call raft.
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	defer tr.Stop()

	for name, c := range map[string]struct {
		clients, listener, token string
		auth                     bool
		want                     int
	}{
		"open cluster":          {clients: plain, listener: plain, want: 200},
		"TLS":                   {clients: secure, listener: secure, want: 200},
		"plain listener":        {clients: secure, listener: plain, want: 403},
		"anonymous":             {clients: plain, listener: plain, auth: true, want: 401},
		"wrong token":           {clients: plain, listener: plain, auth: true, token: "wrong.6", want: 401},
		"token from the future": {clients: plain, listener: plain, auth: true, token: "valid.7", want: 401},
		"simple token":          {clients: plain, listener: plain, auth: true, token: "valid.6", want: 200},
		"JSON Web Token":        {clients: plain, listener: plain, auth: true, token: "valid.8.9", want: 200},
		"certificate":           {clients: secure, listener: secure, auth: true, want: 200},
	} {
		mux := http.NewServeMux()
		m := Member{transport: tr, server: guardedServer{clientURL: c.clients, store: switchedAuthStore{enabled: c.auth}}}
		m.HandleDebug(mux)

		r := httptest.NewRequest(http.MethodGet, c.listener+"/debug/dv", nil)
		r.Header.Set("Authorization", c.token)
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)

		showsState := json.Valid(w.Body.Bytes())
		if w.Code != c.want || showsState != (c.want == http.StatusOK) {
			t.Errorf("%s: got %d %s, want status %d", name, w.Code, w.Body, c.want)
		}
	}
}

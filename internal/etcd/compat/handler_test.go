package compat

import (
	"bytes"
	"encoding/binary"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/transport/snapshot"
)

func TestOversizedRafthttpPostErrorNamesSizeLimit(t *testing.T) {
	body := bytes.NewReader(binary.BigEndian.AppendUint64(nil, snapshot.MaxMessage+1))
	_, err := readPost(httptest.NewRequestWithContext(t.Context(), http.MethodPost, rafthttp.RaftSnapshotPrefix, body))
	if err == nil || !strings.Contains(err.Error(), "exceeds the limit") || strings.Contains(err.Error(), "%!") {
		t.Errorf("readPost() = %v, want a well-formed size limit error", err)
	}
}

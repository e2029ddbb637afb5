package compat

import (
	"bytes"
	"encoding/binary"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
)

func FuzzPostedMessage(f *testing.F) {
	seed, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: []byte("x")}}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add(append(binary.BigEndian.AppendUint64(nil, uint64(len(seed))), seed...))

	f.Fuzz(func(t *testing.T, body []byte) {
		for _, path := range []string{rafthttp.RaftPrefix, rafthttp.RaftSnapshotPrefix} {
			r := httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body))
			if _, err := readPost(r); err != nil {
				continue
			}
			if again, err := io.ReadAll(r.Body); err != nil || !bytes.Equal(again, body) {
				t.Errorf("%s: the body %x was restored as %x: %v", path, body, again, err)
			}
		}
	})
}

//go:build patched

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/proxy/grpcproxy/adapter"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

func TestUnfitMemberRefusesEmbeddingProgram(t *testing.T) {
	restoreSettings(t)
	if err := etcdhook.Configure(etcdhook.Settings{Mode: etcdhook.ModeRequire}); err != nil {
		t.Fatal(err)
	}
	servers := startEmbedded(t, 3)
	for _, s := range servers {
		<-s.ReadyNotify()
	}
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()

	// A write outside the log makes the member differ from the next entry on.
	unfit := servers[0]
	key := []byte("key")
	unfit.KV().Put(key, []byte("wrong"), lease.NoLease)
	poll.Until(t, "the member refuses a read", func() bool {
		_, _ = servers[1].Put(ctx, &pb.PutRequest{Key: []byte("other")})
		_, err := unfit.Range(ctx, &pb.RangeRequest{Key: key})
		return errors.Is(err, redirect.ErrUnfit)
	})

	cli := v3client.New(unfit)
	defer cli.Close()
	for name, request := range map[string]func() error{
		"a read of all keys": func() error {
			_, err := unfit.Range(ctx, &pb.RangeRequest{RangeEnd: []byte{0}, Serializable: true})
			return err
		},
		"a read-only transaction": func() error { _, err := cli.Txn(ctx).Commit(); return err },
		"a put":                   func() error { _, err := cli.Put(ctx, "key", ""); return err },
		"a delete":                func() error { _, err := cli.Delete(ctx, "key"); return err },
		"the keys of a lease": func() error {
			_, err := unfit.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
			return err
		},
		"a snapshot": func() error {
			snapshot, err := cli.Snapshot(ctx)
			if err == nil {
				_, err = io.ReadAll(snapshot)
			}
			return err
		},
		"a watch": func() error { return watchOnce(ctx, unfit) },
	} {
		if err := request(); !strings.Contains(fmt.Sprint(err), "unfit") {
			t.Errorf("%s returned %v", name, err)
		}
	}
}

// watchOnce opens a stream in the same way as package v3client, whose client would reopen it forever.
func watchOnce(ctx context.Context, s *etcdserver.EtcdServer) error {
	stream, err := adapter.WatchServerToWatchClient(v3rpc.NewWatchServer(s)).Watch(ctx)
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

package clusterbench

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// delivered returns a watcher that receives the events and then ends.
func delivered(events ...*clientv3.Event) clientv3.WatchChan {
	watcher := make(chan clientv3.WatchResponse, 1)
	watcher <- clientv3.WatchResponse{Events: events}
	close(watcher)
	return watcher
}

func TestWatcherMustGetExactlyItsRevisionsInOrder(t *testing.T) {
	for _, tt := range []struct {
		revisions []int64
		want      error
	}{
		{[]int64{1, 2, 3}, nil},
		{[]int64{1, 2}, errWrongWork},
		{[]int64{1, 3}, errWrongEvent},
		{[]int64{1, 3, 2}, errWrongEvent},
		{[]int64{1, 1, 2, 3}, errWrongEvent},
		{[]int64{1, 2, 3, 4}, errWrongEvent},
	} {
		var events []*clientv3.Event
		for _, revision := range tt.revisions {
			events = append(events, &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: revision}})
		}

		err := eventRange{first: 1, last: 3}.await(delivered(events...))
		if !errors.Is(err, tt.want) {
			t.Errorf("await(%v) = %v, want %v", tt.revisions, err, tt.want)
		}
	}
}

func TestWatcherOfUpdatesMustGetPreviousVersion(t *testing.T) {
	for _, tt := range []struct {
		previous *mvccpb.KeyValue
		want     error
	}{
		{&mvccpb.KeyValue{Version: 2}, nil},
		{&mvccpb.KeyValue{Version: 1}, errWrongEvent},
		{nil, errWrongEvent},
	} {
		event := &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: 9, Version: 3}, PrevKv: tt.previous}
		err := eventRange{first: 9, last: 9, withPrevious: true}.await(delivered(event))
		if !errors.Is(err, tt.want) {
			t.Errorf("with the previous value %v: await() = %v, want %v", tt.previous, err, tt.want)
		}
	}
}

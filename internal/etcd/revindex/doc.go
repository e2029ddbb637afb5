// Package revindex maps times to etcd revisions.
//
// The revision of a cluster at a time is the highest revision that any member had applied by then.
// A linearizable read that returns revision r proves two facts, however far the reading member
// lags: the cluster's revision was at most r when the read began, and at least r when it ended. An
// index is a list of such facts, so losing any of them makes an answer less precise but not wrong.
//
// [Record] maintains a member's index, and [Snapshot.Lookup] searches a copy of it. Only the
// recorder uses goroutines, clocks and I/O. See docs/design/etcd-patch.md#the-revision-index.
package revindex

package patch

// dataCheckPins cover the store, and the reads that the data check verifies.
var dataCheckPins = []pin{
	{
		hooks: "store",
		pkg:   "storage/mvcc",
		decls: "New newWatchableStore KV WatchableKV TxnRead TxnWrite",
		ours:  "internal/etcd/patch/_overlay/storage/mvcc/dv_digest.go",
		reason: "DVNew repeats New, and replaces the views and the range deleter. A transaction that begins elsewhere " +
			"would bypass the hashes.",
	},
	{
		hooks: "store",
		pkg:   "storage/mvcc",
		decls: "storeTxnWrite.put storeTxnWrite.delete storeTxnWrite.End storeTxnWrite.Changes " +
			"watchableStoreTxnWrite.End",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_digest.go",
		reason: "Changes has one record for each sub-revision, and a deletion has no creation revision.",
	},
	{
		hooks:  "store checked-range",
		pkg:    "storage/mvcc",
		decls:  "RangeOptions storeTxnCommon.rangeKeys storeTxnWrite.Range",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_check.go",
		reason: "expect predicts which records a range reads, and in which order.",
	},
	{
		hooks: "checked-range checked-txn",
		pkg:   "etcdserver/txn",
		decls: "Range Txn applyCompare",
		ours:  "internal/etcd/patch/_overlay/etcdserver/dv_store.go",
		reason: "These begin their transactions with KV.Read, and can be repeated. A comparison takes an error for a " +
			"mismatch.",
	},
	{
		hooks:  "checked-range checked-txn",
		pkg:    "etcdserver",
		decls:  "EtcdServer.doSerialize",
		ours:   "raftdv/etcdhook/hooks/requests.go",
		reason: "repeatRead relies on the check of permissions that follows a read.",
	},
	{
		hooks:  "checked-watch",
		pkg:    "etcdserver/api/v3rpc",
		decls:  "watchServer.Watch serverWatchStream.sendLoop",
		ours:   "internal/etcd/redirect/watch.go",
		reason: "One goroutine sends, and stops at the first error. The handler reports the error of its context.",
	},
	{
		hooks:  "initial-check",
		pkg:    "etcdserver",
		decls:  "corruptionChecker.InitialCheck",
		ours:   "raftdv/etcdhook/hooks/unfit.go",
		reason: "The hook can ignore this check's error, which must mean only that the hashes differ.",
	},
	{
		hooks:  "await-database publish",
		pkg:    "etcdserver",
		decls:  "EtcdServer.publishV3",
		ours:   "raftdv/etcdhook/hooks/datacheck.go",
		reason: "The server becomes ready only here, and the hook can return before that.",
	},
}

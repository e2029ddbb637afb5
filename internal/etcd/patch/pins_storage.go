package patch

// storagePins cover snapshots, the key index, lagging watchers and the WAL.
var storagePins = []pin{
	{
		hooks: "transport",
		pkg:   "storage/wal",
		decls: "filePipeline.alloc filePipeline.run",
		ours:  "internal/etcd/space/meter.go",
		reason: "The next segment is allocated ahead as 0.tmp or 1.tmp, and is removed at a shutdown. A failed " +
			"allocation is not repeated.",
	},
	{
		hooks:  "segment-failed-method",
		pkg:    "storage/wal",
		decls:  "newFilePipeline filePipeline.Open WAL.Close",
		ours:   "internal/etcd/patch/_overlay/storage/wal/dv_pipeline.go",
		reason: "The error of a failed allocation stays in a channel's buffer, and only Close changes the WAL's pipeline.",
	},
	{
		hooks:  "segment-failed-method",
		pkg:    "storage",
		decls:  "storage.Close storage.MinimalEtcdVersion",
		ours:   "internal/etcd/patch/_overlay/storage/dv_pipeline.go",
		reason: "The WAL is closed or replaced only while the storage's lock is held exclusively.",
	},
	{
		hooks: "apply-snapshot transport",
		pkg:   "etcdserver",
		decls: "EtcdServer.applySnapshot",
		ours:  "internal/etcd/patch/hooks_storage.go",
		reason: "The hook recovers the auth store early and advances the applied index. Other code needs bemu to be " +
			"held while the database is replaced, and all peers to be added again after their removal.",
	},
	{
		hooks:  "apply-snapshot",
		pkg:    "auth",
		decls:  "authStore.Recover",
		ours:   "internal/etcd/patch/hooks_storage.go",
		reason: "It is called twice for a snapshot, first with bemu held.",
	},
	{
		hooks:  "rebuild-index",
		pkg:    "storage/mvcc",
		decls:  "store.restore restoreIntoIndex restoreChunk",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_rebuild.go",
		reason: "dvRebuildIndex replaces the loop that reads the records and builds the index.",
	},
	{
		hooks: "rebuild-index store-index-method",
		pkg:   "storage/mvcc",
		decls: "index treeIndex.Revisions treeIndex.CountRevisions treeIndex.unsafeVisit keyIndex.get " +
			"keyIndex.findGeneration keyIndex.put keyIndex.tombstone",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_index.go",
		reason: "dvIndex replaces the searches, and takes the last change of a key with one generation for a put.",
	},
	{
		hooks:  "recreated-key",
		pkg:    "storage/mvcc",
		decls:  "treeIndex.Compact keyIndex.compact keyIndex.doCompact",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_recreated.go",
		reason: "The hook keeps records that this code loses. A fix makes it obsolete.",
	},
	{
		hooks: "store catch-up",
		pkg:   "storage/mvcc",
		decls: "watchableStore watchableStore.syncWatchersLoop watchableStore.syncWatchers watcherGroup.choose " +
			"watcherGroup.chooseAll rangeEvents kvsToEvents newWatcherBatch eventBatch.add",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_pass.go",
		reason: "dvCatchUp replaces the loop, dvPass its passes, and dvHistoryScan their reads.",
	},
	{
		hooks: "catch-up catch-up-gauge",
		pkg:   "storage/mvcc",
		decls: "watcher watchableStore.watch watchableStore.cancelWatcher watchableStore.moveVictims " +
			"watchableStore.Restore store.Restore store.Compact",
		ours: "internal/etcd/patch/_overlay/storage/mvcc/dv_pass.go",
		reason: "Between a pass's locks, nothing else changes an unsynced watcher, except to remove it. Restore " +
			"replaces the database under both of the store's locks, and a compaction begins under the inner one.",
	},
	{
		hooks:  "canceled-watch",
		pkg:    "storage/mvcc",
		decls:  "watchStream.Watch",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_stream.go",
		reason: "The IDs that etcd chooses for a stream ascend from zero.",
	},
	{
		hooks:  "catch-up",
		pkg:    "storage/backend",
		decls:  "backend.ConcurrentReadTx baseReadTx.UnsafeRange",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_history.go",
		reason: "A range of a snapshot lists all records in order, and then at most repeats the last ones.",
	},
	{
		hooks: "checked-watch catch-up-announce canceled-watch",
		pkg:   "etcdserver/api/v3rpc",
		decls: "serverWatchStream.recvLoop serverWatchStream.sendLoop sendFragments",
		ours:  "internal/etcd/patch/_overlay/etcdserver/api/v3rpc/dv_watch.go",
		reason: "Each request to create a watch is answered once and in order, before the watch's events. " +
			"addPrevious repeats etcd's lookup, and only the events of unannounced watches are kept.",
	},
	{
		hooks:  "zero-fill",
		pkg:    "storage/wal",
		decls:  "WAL.Save WAL.cut WAL.sync newEncoder newFileEncoder encoder.flush",
		ours:   "internal/etcd/patch/_overlay/storage/wal/dv_zerofill.go",
		reason: "DVWrapTail replaces the writer of each new encoder, and a segment is cut only once it is full.",
	},
	{
		hooks:  "zero-fill",
		pkg:    "storage/wal",
		decls:  "decoder.decodeRecord decoder.isTornEntry",
		ours:   "internal/etcd/zerofill",
		reason: "Zeros after the last record mean the end of the log, or a torn write.",
	},
}

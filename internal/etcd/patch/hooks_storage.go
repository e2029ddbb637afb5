package patch

// storageHooks change how the WAL and the database are written and read.
var storageHooks = []hook{
	{
		name: "apply-snapshot",
		purpose: "A member that applies a snapshot moves its auth store to the new database before it closes the " +
			"old one, in which a permission check would otherwise panic. When it has finished, it advances its " +
			"applied index and term, or it would refuse writes and seem stalled until the next entry.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.applySnapshot",
		edit: insertAfter{
			call: "newbe.SetTxPostLockInsideApplyHook",
			stmt: "if s.authStore != nil {\ns.authStore.Recover(schema.NewAuthBackend(lg, newbe))\n}\n" +
				"defer s.setAppliedIndex(toApply.snapshot.Metadata.GetIndex())\n" +
				"defer s.setTerm(toApply.snapshot.Metadata.GetTerm())",
		},
	},
	{
		name:    "recreated-key",
		purpose: "A compaction keeps the value of a key that the compacted revision has deleted and created again.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "treeIndex.Compact",
		edit:    insertBeforeIf{cond: "keyi.isEmpty()", stmt: "keyi.dvKeepRecreated(rev, available)", local: true},
	},
	{
		name: "rebuild-index",
		purpose: "At a start or after a snapshot, the key index is rebuilt from sorted batches of records, whose " +
			"values are not copied. That scan also hashes them for the data check. The new index reads less " +
			"memory when it searches a range.",
		flag: modeOff,
		pkg:  "storage/mvcc",
		in:   "store.restore",
		edit: insertBefore{
			call:  "tx.UnsafeRange",
			stmt:  "s.kvindex = dvIndex{s.kvindex.dvTree()}\nrevc = s.dvRebuildIndex(tx, min, max, keyToLease)\nbreak",
			local: true,
		},
	},
	{
		name:    "catch-up-field",
		purpose: "The store can reach the loops that serve lagging watchers.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "watchableStore",
		edit:    addField{field: "dvCatchUp *dvCatchUp"},
	},
	{
		name:    "catch-up",
		purpose: "Those loops learn of a watcher that starts in the past, had a full stream, or was overtaken by a snapshot.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		places:  3,
		edit:    insertBefore{call: "s.unsynced.add", stmt: "s.dvCatchUp.wake()", local: true},
	},
	{
		name:    "catch-up-watcher-field",
		purpose: "A watcher records whether it may be served ahead of etcd's pace.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "watcher",
		edit:    addField{field: "dv dvWatcher"},
	},
	{
		name:    "catch-up-methods",
		purpose: "The watch service can reach the watchers of a stream.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "WatchStream",
		edit:    addMethod{signature: "DVAnnounce(WatchID) bool\nDVWasAnnounced(WatchID) bool"},
	},
	{
		name:    "catch-up-announce",
		purpose: "A watcher is served at once when its client has been told of it.",
		flag:    modeOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "serverWatchStream.sendLoop",
		edit:    insertBeforeIf{cond: "c.Created", stmt: "sws.watchStream.DVAnnounce(wid)"},
	},
	{
		name:    "canceled-watch",
		purpose: "The queued events of a canceled watch are dropped, and not kept for as long as its stream is open.",
		flag:    modeOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "serverWatchStream.sendLoop",
		edit: insertBefore{
			call: "append",
			stmt: "if sws.watchStream.DVWasAnnounced(wresp.WatchID) {\nmvcc.ReportEventReceived(len(evs))\ncontinue\n}",
		},
	},
	{
		name:    "catch-up-gauge",
		purpose: "The watchers that a snapshot leaves behind count as slow, because no pass counts them all again.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "watchableStore.Restore",
		edit:    insertBefore{call: "newWatcherGroup", stmt: "slowWatcherGauge.Add(float64(s.synced.size()))", local: true},
	},
	{
		name:    "segment-failed-method",
		purpose: "The server can ask whether the allocation of the next WAL segment has failed.",
		flag:    modeOff,
		pkg:     "storage",
		in:      "Storage",
		edit:    addMethod{signature: "DVSegmentFailed() bool"},
	},
	{
		name:    "zero-fill-field",
		purpose: "The storage holds the state of filling the WAL with zeros.",
		flag:    "--dv-disable=wal-zero-fill",
		pkg:     "storage",
		in:      "storage",
		edit:    addField{field: "dvFiller dvhooks.WALFiller"},
	},
	{
		name:    "zero-fill-encoder-field",
		purpose: "The WAL's encoder records whether it has been offered to the filler.",
		flag:    "--dv-disable=wal-zero-fill",
		pkg:     "storage/wal",
		in:      "encoder",
		edit:    addField{field: "dvWrapped bool"},
	},
	{
		name: "zero-fill",
		purpose: "The last segment of the WAL is filled with zeros ahead of its records, so that a sync need not " +
			"commit the file system's journal.",
		flag: "--dv-disable=wal-zero-fill",
		pkg:  "storage",
		in:   "storage.Save",
		edit: redirect{call: "st.w.Save", to: "st.dvSave"},
	},
	{
		name:    "zero-fill-close",
		purpose: "The filling ends before the WAL is closed.",
		flag:    "--dv-disable=wal-zero-fill",
		pkg:     "storage",
		in:      "storage.Close",
		edit:    insertBefore{call: "st.w.Close", stmt: "st.dvFiller.Stop()"},
	},
	{
		name: "zero-fill-reopen",
		purpose: "The filling ends before the WAL is reopened, because the new WAL truncates and appends to the " +
			"same segment.",
		flag: "--dv-disable=wal-zero-fill",
		pkg:  "storage",
		in:   "storage.MinimalEtcdVersion",
		edit: insertBefore{call: "st.w.Reopen", stmt: "st.dvFiller.Stop()"},
	},
}

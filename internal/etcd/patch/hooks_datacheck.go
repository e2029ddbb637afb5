package patch

// dataCheckHooks let a member check its records, and compare its keys with those of its peers.
var dataCheckHooks = []hook{
	{
		name: "stored",
		purpose: "The transport is notified of persisted entries, for quorum reads, early commit, retries, " +
			"rollback detection and the audit.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "raftNode.start",
		edit: insertAfter{call: "r.raftStorage.Append", stmt: "r.dv.Stored(&rd)"},
	},
	{
		name:    "store",
		purpose: "The store keeps a digest of its keys, and checks the records that it reads.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "NewServer",
		edit:    redirect{call: "mvcc.New", to: "srv.dvNewStore"},
	},
	{
		name:    "store-hash-field",
		purpose: "The index holds the hash of each key's latest record, or zero if the key is deleted.",
		flag:    dataOff,
		pkg:     "storage/mvcc",
		in:      "keyIndex",
		edit:    addField{field: "dvHash uint64"},
	},
	{
		name:    "store-index-method",
		purpose: "The store can reach the hashes in its index.",
		flag:    dataOff,
		pkg:     "storage/mvcc",
		in:      "index",
		edit:    addMethod{signature: "dvTree() *treeIndex"},
	},
	{
		name:    "store-restore",
		purpose: "The scan that rebuilds the index, at a start or after a snapshot, also hashes the records.",
		flag:    dataOff,
		pkg:     "storage/mvcc",
		in:      "restoreIntoIndex",
		edit:    insertBeforeIf{cond: "ok", stmt: "ki.dvRestoreHash(rkv)", local: true},
	},
	{
		name:    "applied",
		purpose: "The digest of the keys is recorded after each entry.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.apply",
		places:  2,
		edit:    insertAfter{call: "s.setAppliedIndex", stmt: "s.r.dv.Applied(e.GetIndex())"},
	},
	{
		name: "checked-range",
		purpose: "A client's range fails if it reads a damaged record, and waits for a revision that is in the " +
			"member's log.",
		flag:   dataOff + ",quorum-reads,early-commit",
		pkg:    "etcdserver",
		places: 3,
		edit:   redirect{call: "txn.Range", to: "s.dvRange"},
	},
	{
		name:    "checked-txn",
		purpose: "A client's read-only transaction is served like a range.",
		flag:    dataOff + ",quorum-reads,early-commit",
		pkg:     "etcdserver",
		in:      "EtcdServer.Txn",
		edit:    redirect{call: "txn.Txn", to: "s.dvReadOnlyTxn"},
	},
	{
		name: "workers",
		purpose: "A member moves leadership and clients away if it is impaired, scrubs its database, and keeps an " +
			"index from time to revision. It exits if it was restored and a majority agrees on other data.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.Start",
		edit: insertAfter{call: "s.start", stmt: "s.dvStartWorkers()"},
	},
	{
		name: "await-database",
		purpose: "A member whose database has probably diverged serves no client " +
			"until its database has been compared with its peers'.",
		flag: "--dv-disable=rollback-detection",
		pkg:  "etcdserver",
		in:   "EtcdServer.publishV3",
		edit: insertBefore{call: "close", stmt: "if !s.r.dv.AwaitDatabase() {\nreturn\n}"},
	},
}

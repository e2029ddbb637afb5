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
		name: "store",
		purpose: "The store serves lagging watchers with its own loops. With the data check, it also keeps a digest " +
			"of its keys, and checks the records that it reads.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "NewServer",
		edit: redirect{call: "mvcc.New", to: "srv.dvNewStore"},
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
		purpose: "The store can reach the tree of its index, and the hashes in it.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "index",
		edit:    addMethod{signature: "dvTree() *treeIndex"},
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
		name: "checked-watch",
		purpose: "A watch ends instead of sending a damaged record, and its stream when the member becomes unfit. " +
			"Even its first events have their previous values, and are fragmented.",
		flag: modeOff,
		pkg:  "etcdserver/api/v3rpc",
		in:   "NewWatchServer",
		edit: wrapResult{with: "dvWatchServer{watchServer: %s, member: s.DVMember()}"},
	},
	{
		name:    "checked-result",
		purpose: "A write that has read a damaged record, or was applied by an unfit member, returns an error.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.applyEntryNormal",
		edit:    insertAfter{call: "apply.Apply", stmt: "s.dvCheckResult(ar)"},
	},
	{
		name:    "unfit-write",
		purpose: "An unfit member refuses to write keys, also for an embedding program.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.processInternalRaftRequestOnce",
		edit: insertBefore{
			call: "exceedsRequestLimit",
			stmt: "if err := s.r.dv.PermitWrite(ctx, r); err != nil {\nreturn nil, err\n}",
		},
	},
	{
		name:    "unfit-lease-keys",
		purpose: "A member does not list the keys of a lease if it is unfit, or damage has made them doubtful.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.LeaseTimeToLive",
		edit: insertBefore{
			call: "s.leaseTimeToLive",
			stmt: "if r.Keys {\nif err := s.r.dv.PermitLeaseKeys(ctx); err != nil {\nreturn nil, err\n}\n}",
		},
	},
	{
		name:    "withhold-snapshot",
		purpose: "A damaged or unfit member sends its peers no snapshot.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.applyAll",
		edit:    insertBefore{call: "s.createMergedSnapshotMessage", stmt: "if s.dvRefuseSnapshot(m) {\nreturn\n}"},
	},
	{
		name:    "abort-snapshot",
		purpose: "A snapshot fails if its sender turns out to be damaged or unfit before the end.",
		flag:    dataOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.applyAll",
		edit: insertBefore{
			call: "s.sendMergedSnap",
			stmt: "merged.ReadCloser = s.r.dv.CheckPeerSnapshot(merged.ReadCloser)",
		},
	},
	{
		name: "initial-check",
		purpose: "etcd's optional check at a start, which kubeadm enables, stops no member for a difference that the " +
			"data check had already found.",
		flag: dataOff,
		pkg:  "embed",
		in:   "StartEtcd",
		edit: redirect{call: "e.Server.CorruptionChecker().InitialCheck", to: "e.dvInitialCheck"},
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
		purpose: "A member whose database was restored, or has diverged at an earlier start, serves no client " +
			"until its database has been compared with its peers'.",
		flag: "--dv-disable=rollback-detection",
		pkg:  "etcdserver",
		in:   "EtcdServer.publishV3",
		edit: insertBefore{call: "close", stmt: "if !s.r.dv.AwaitDatabase() {\nreturn\n}"},
	},
}

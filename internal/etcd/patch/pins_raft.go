package patch

// raftPins cover the raft loop, the apply loop, proposals, reads and the start.
var raftPins = []pin{
	{
		hooks: "vacancy member-changes stored lease-entries lease-probes revision-reads apply-ahead",
		pkg:   "etcdserver",
		decls: "raftNode.start updateCommittedIndex",
		ours:  "raftdv/etcdhook/hooks",
		reason: "The hooks rely on the order in which a Ready is published, applied, sent, saved and advanced, and on " +
			"its signals to the apply loop.",
	},
	{
		hooks:  "transport",
		pkg:    "etcdserver",
		decls:  "raftNode.processMessages",
		ours:   "internal/core/election/ready_responses.go",
		reason: "Of the MsgAppResps of a Ready, etcd sends only the last.",
	},
	{
		hooks:  "connect-node",
		module: raftModule,
		decls:  "Node",
		ours:   "raftdv/etcdhook/hooks/node.go",
		reason: "A new method would bypass the wrappers of the node.",
	},
	{
		hooks:  "propose propose-member-change",
		module: raftModule,
		decls:  "node.Propose node.ProposeConfChange confChangeToMsg",
		ours:   "internal/transport/propose.go",
		reason: "The transport builds the MsgProp itself.",
	},
	{
		hooks: "propose failed-proposal unfit-write",
		pkg:   "etcdserver",
		decls: "EtcdServer.processInternalRaftRequestOnce",
		ours:  "raftdv/etcdhook/hooks/requests.go",
		reason: "A request is checked and registered under its ID before its only proposal, and then waits for an " +
			"apply.Result. An unfit member returns before all of that.",
	},
	{
		hooks:  "propose-member-change",
		pkg:    "etcdserver",
		decls:  "EtcdServer.configure confChangeResponse",
		ours:   "internal/etcd/patch/_overlay/etcdserver/dv_retry.go",
		reason: "DVFailRequest answers a member change as the apply loop does.",
	},
	{
		hooks: "propose-member-change connect-node",
		pkg:   "etcdserver",
		decls: "EtcdServer.mayAddMember EtcdServer.mayRemoveMember EtcdServer.mayPromoteMember " +
			"EtcdServer.isLearnerReady",
		ours:   "internal/etcd/guard/memberchange.go",
		reason: "The leader repeats these checks, with the same errors.",
	},
	{
		hooks: "connect-node",
		pkg:   "etcdserver",
		decls: "EtcdServer.applyConfChange",
		ours:  "internal/etcd/guard",
		reason: "The node learns from ApplyConfChange that a member change has been applied, even if etcd has " +
			"rejected it.",
	},
	{
		hooks:  "transport",
		pkg:    "etcdserver/api/membership",
		decls:  "RaftCluster.ValidateConfigurationChange",
		ours:   "raftdv/etcdhook/hooks/membership.go",
		reason: "The epoch of a configuration only grows, because no ID is reused and no voter is demoted.",
	},
	{
		hooks:  "propose",
		module: pkgModule,
		pkg:    "idutil",
		decls:  "NewGenerator Generator.Next",
		ours:   "raftdv/etcdhook/hooks/proposals.go",
		reason: "A request ID begins with the last 16 bits of the member ID.",
	},
	{
		hooks:  "client-calls",
		pkg:    "etcdserver",
		decls:  "exceedsRequestLimit maxGapBetweenApplyAndCommitIndex maxNormalGap",
		ours:   "internal/etcd/retry/backlog.go",
		reason: "A Backlog repeats the limit above which etcd refuses a write.",
	},
	{
		hooks:  "answer",
		module: pkgModule,
		pkg:    "wait",
		decls:  "list.Trigger list.IsRegistered",
		ours:   "internal/etcd/patch/_overlay/etcdserver/dv_answer.go",
		reason: "Trigger is skipped or postponed, so it must never block, and must ignore an ID that is not " +
			"registered.",
	},
	{
		hooks: "apply-ahead withhold-snapshot abort-snapshot",
		pkg:   "etcdserver",
		decls: "EtcdServer.applyAll EtcdServer.applyEntries EtcdServer.snapshotIfNeededAndCompactRaftLog",
		ours:  "internal/etcd/patch/_overlay/etcdserver/dv_ahead.go",
		reason: "dvApplyLoop repeats the first half of applyAll, and the hooks can skip the second. Entries that were " +
			"applied ahead must be ignored when raft delivers them.",
	},
	{
		hooks:  "reads downgrade-reads",
		pkg:    "etcdserver/read",
		decls:  "Read.LinearizableReadNotify Read.LinearizableReadLoop Read.requestCurrentIndex",
		ours:   "raftdv/etcdhook/hooks/requests.go",
		reason: "A quorum read skips etcd's read loop, and must give the same guarantees.",
	},
	{
		hooks: "lease-probes revision-reads",
		pkg:   "etcdserver/read",
		decls: "Read.sendReadIndex uint64ToBigEndianBytes",
		ours:  "internal/etcd/revstore/reader.go",
		reason: "The contexts of etcd's reads have eight bytes, and those of this reader and of the lessor's probes " +
			"have more.",
	},
	{
		hooks:  "reads",
		pkg:    "etcdserver/api/etcdhttp",
		decls:  "checkAPI readCheck",
		ours:   "internal/etcd/patch/_overlay/etcdserver/dv_store.go",
		reason: "A health check is recognized by its empty key, and in isHealthCheck by its HTTP request's context.",
	},
	{
		hooks:  "wait-leader",
		pkg:    "etcdserver",
		decls:  "EtcdServer.waitLeader",
		ours:   "internal/etcd/forward/forward.go",
		reason: "WaitLeader finds the leader itself.",
	},
	{
		hooks: "forwarded-promotion peer-requests",
		pkg:   "etcdserver",
		decls: "promoteMemberHTTP EtcdServer.PromoteMember",
		ours:  "internal/etcd/forward/forward.go",
		reason: "A forwarded promotion is recognized by its path, and etcd repeats it after an error that it does not " +
			"know.",
	},
	{
		hooks:  "replaced-entries",
		pkg:    "storage/wal",
		decls:  "WAL.ReadAll",
		ours:   "internal/etcd/patch/_overlay/storage/wal/dv_replaced.go",
		reason: "DVReadAll observes the records that ReadAll decodes, and corrects its result.",
	},
	{
		hooks: "prepare-wal force-new-cluster",
		pkg:   "etcdserver",
		decls: "bootstrapWALFromSnapshot bootstrappedWAL.CommitedEntries",
		ours:  "raftdv/etcdhook/hooks/forced.go",
		reason: "The hooks raise the commit index up to which a forced new cluster keeps the log, or refuse the " +
			"start.",
	},
	{
		hooks:  "force-new-cluster",
		pkg:    "etcdserver",
		decls:  "recoverSnapshot EtcdServer.NewUberApplier EtcdServer.Cleanup",
		ours:   "internal/ops/recovery/save.go",
		reason: "etcd-dv save finds the database that a forced start would, and applies the log with these parts of a server.",
	},
	{
		hooks:  "prepare-wal",
		module: raftModule,
		decls:  "RawNode.Bootstrap",
		ours:   "raftdv/etcdhook/hooks/restore.go",
		reason: "A new cluster begins in term 1 without a vote, so only a restore writes a vote in that term.",
	},
	{
		hooks:  "raft-limits",
		pkg:    "etcdserver",
		decls:  "raftConfig",
		ours:   "raftdv/etcdhook/hooks/node.go",
		reason: "SetRaftLimits overrides etcd's limits, and elections and leases rely on CheckQuorum.",
	},
	{
		hooks:  "connect-node",
		pkg:    "etcdserver",
		decls:  "raftNode.onStop",
		ours:   "raftdv/etcdhook/hooks/ahead.go",
		reason: "The raft loop closes the storage last, which is when SaveCommitIndex writes to it.",
	},
	{
		hooks:  "propose answer",
		pkg:    "etcdserver/apply",
		decls:  "Apply",
		ours:   "internal/etcd/peek/peek.go",
		reason: "ProposalID must find the ID under which etcd answers the request of an entry.",
	},
	{
		hooks:  "consistent-term-method",
		pkg:    "etcdserver/cindex",
		decls:  "consistentIndex.ConsistentIndex",
		ours:   "internal/etcd/patch/_overlay/etcdserver/cindex/dv_term.go",
		reason: "This method also loads the term.",
	},
}

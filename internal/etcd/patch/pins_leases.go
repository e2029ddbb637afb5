package patch

// leasePins cover how leases are renewed, inherited and revoked.
var leasePins = []pin{
	{
		hooks:  "lease-permission",
		pkg:    "etcdserver",
		decls:  "EtcdServer.checkLeaseRenew",
		ours:   "internal/etcd/leases/permission.go",
		reason: "PermitRenewal replaces this check.",
	},
	{
		hooks:  "lease-batches lease-renewal",
		pkg:    "etcdserver",
		decls:  "EtcdServer.LeaseRenew EtcdServer.waitAppliedIndex applyTimeout",
		ours:   "internal/etcd/leases/batch.go",
		reason: "Batched renewals bypass this code, so repeat a fix or a new check for them.",
	},
	{
		hooks:  "lease-renewal",
		pkg:    "etcdserver",
		decls:  "EtcdServer.ensureLeadership EtcdServer.isActive",
		ours:   "internal/etcd/patch/_overlay/etcdserver/dv_lease.go",
		reason: "dvMayRenew skips this check if a majority confirms the leader.",
	},
	{
		hooks:  "lease-batches",
		pkg:    "etcdserver/api/v3rpc",
		decls:  "NewLeaseServer LeaseServer LeaseServer.LeaseKeepAlive LeaseServer.leaseKeepAlive header.fill",
		ours:   "internal/etcd/patch/_overlay/etcdserver/api/v3rpc/dv_keepalive.go",
		reason: "Each stream gets a copy of the server, whose loop must call Recv, rev and LeaseRenew in that order.",
	},
	{
		hooks: "lease-handler lease-batches",
		pkg:   "lease/leasehttp",
		decls: "NewHandler leaseHandler.ServeHTTP RenewHTTP maxLeaseHTTPRequestSize",
		ours:  "internal/etcd/leases/lessor.go",
		reason: "Batches bypass this handler, and a stock leader must refuse their method. Handler replaces the " +
			"handler's wait and some of its responses.",
	},
	{
		hooks:  "lease-time-to-live unfit-lease-keys",
		pkg:    "etcdserver",
		decls:  "EtcdServer.LeaseTimeToLive EtcdServer.leaseTimeToLive EtcdServer.checkLeaseTimeToLive",
		ours:   "internal/etcd/leases/lessor.go",
		reason: "TimeToLive can refuse or repeat the request, and mayRead repeats the check of permissions.",
	},
	{
		hooks:  "lease-streams",
		pkg:    "etcdserver/api/v3rpc",
		decls:  "newStreamInterceptor monitorLeader maxNoLeaderCnt",
		ours:   "internal/etcd/forward/keepalive.go",
		reason: "A KeepAliveGate replaces etcd's checks for a leader on keep-alive streams.",
	},
	{
		hooks: "lessor",
		pkg:   "lease",
		decls: "Lessor lessor.Grant lessor.Revoke lessor.Renew",
		ours:  "internal/etcd/leases/lessor.go",
		reason: "The wrapper knows when these methods wait for the database or for a revocation. A new method would " +
			"bypass it.",
	},
	{
		hooks: "lessor lease-promotion",
		pkg:   "lease",
		decls: "lessor.Promote lessor.Demote lessor.Checkpoint lessor.expireExists lessor.findExpiredLeases " +
			"Lease.refresh Lease.forever leasesByExpiry.Less",
		ours: "internal/etcd/patch/_overlay/lease/dv_expiries.go",
		reason: "Inherited expiries replace those that Promote has set, under the same locks, and are queued in the " +
			"same way.",
	},
	{
		hooks:  "lessor",
		pkg:    "etcdserver",
		decls:  "EtcdServer.run",
		ours:   "internal/etcd/inherit/lessor.go",
		reason: "The lessor is demoted at every change of role or leader, and Promote and Demote can be repeated.",
	},
	{
		hooks:  "lease-expiry",
		pkg:    "etcdserver",
		decls:  "EtcdServer.revokeExpiredLeases EtcdServer.LeaseRevoke",
		ours:   "internal/etcd/patch/_overlay/etcdserver/dv_lease.go",
		reason: "An expired lease is revoked by one proposal with the given context, or not at all.",
	},
	{
		hooks: "lease-entries",
		pkg:   "etcdserver/apply",
		decls: "authApplierV3.Apply authApplierV3.LeaseRevoke checkLeasePuts checkLeasePutsKeys " +
			"applierV3Corrupt.LeaseRevoke",
		ours:   "internal/etcd/leases/revocation.go",
		reason: "willSucceed anticipates these checks.",
	},
	{
		hooks: "lessor lease-permission workers",
		pkg:   "etcdserver",
		decls: "EtcdServer.Defragment",
		ours:  "internal/etcd/patch/_overlay/etcdserver/dv_server.go",
		reason: "DVDatabaseLocked, DVHoldDatabase and DVPermitRenewal need a defragmentation to hold bemu " +
			"exclusively.",
	},
	{
		hooks:  "lease-revision-method",
		pkg:    "storage/mvcc",
		decls:  "store.Read readView.Rev",
		ours:   "internal/etcd/patch/_overlay/storage/mvcc/dv_revision.go",
		reason: "DVRevision, and beginScrub in dv_scrub.go, take the same locks.",
	},
	{
		hooks:  "backend",
		pkg:    "lease",
		decls:  "lessor.initAndRecover",
		ours:   "internal/etcd/patch/_overlay/storage/backend/dv_batching.go",
		reason: "Leases are read only through the write transaction (K1).",
	},
	{
		hooks: "backend",
		pkg:   "storage/backend",
		decls: "New BatchTx batchTx.UnsafeDelete batchTx.LockOutsideApply batchTx.commit " +
			"batchTxBuffered.UnsafeDelete batchTxBuffered.Unlock batchTxBuffered.commit " +
			"batchTxBuffered.unsafeCommit backend.Snapshot VerifyBackendConsistency",
		ours: "internal/etcd/patch/_overlay/storage/backend/dv_batching.go",
		reason: "The delete of a lease skips the count that forces a commit, and whatever reads the whole database " +
			"commits first (K1). DVHoldDatabase needs a commit to hold the read transaction's lock.",
	},
	{
		hooks:  "backend",
		pkg:    "storage/backend",
		decls:  "newBackend backend.run backend.Close backend.defrag batchTx.Unlock batchTxBuffered.CommitAndStop",
		ours:   "internal/etcd/patch/_overlay/storage/backend/dv_batching.go",
		reason: "A change that stays pending is made through BatchTx, and none is pending after Close.",
	},
	{
		hooks:  "lessor",
		pkg:    "etcdserver",
		decls:  "EtcdServer.apply EtcdServer.applyEntryNormal",
		ours:   "internal/etcd/leases/inheritance.go",
		reason: "A leader promotes the lessor at its term's first entry, before it raises the applied index.",
	},
}

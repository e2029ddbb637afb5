package patch

// leaseHooks change how leases are renewed, inherited and revoked.
var leaseHooks = []hook{
	{
		name:    "lessor",
		purpose: "The leader renews a lease only while a majority confirms that it leads.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "NewServer",
		edit:    insertAfter{call: "lease.NewLessor", stmt: "srv.lessor = srv.r.dv.WrapLessor(srv.lessor, srv)"},
	},
	{
		name: "lease-entries",
		purpose: "The lessor sees grants and revocations before they are written or sent, and delays them while an " +
			"earlier leader may still be confirmed.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "raftNode.start",
		edit: insertBefore{call: "updateCommittedIndex", stmt: "r.dv.Appending(rd.Entries)"},
	},
	{
		name: "lease-renewal",
		purpose: "A renewal that is covered by a leadership confirmation skips etcd's own leadership check, which " +
			"may wait for the disk.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.LeaseRenew",
		edit: redirect{call: "s.ensureLeadership", to: "s.dvMayRenew"},
	},
	{
		name:    "lease-probes",
		purpose: "Beside a stock voter, the leader tests its majority with reads that bypass etcd's read loop.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "raftNode.start",
		edit:    insertBeforeIf{cond: "len(rd.ReadStates) != 0", stmt: "r.dv.TakeLeaseProbes(&rd)"},
	},
	{
		name:    "lease-permission",
		purpose: "A renewal's permission can be checked during a defragmentation.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.LeaseRenew",
		places:  2,
		edit:    redirect{call: "s.checkLeaseRenew", to: "s.DVPermitRenewal"},
	},
	{
		name:    "lease-revision-method",
		purpose: "A renewal can read the revision during a defragmentation.",
		flag:    modeOff,
		pkg:     "storage/mvcc",
		in:      "WatchableKV",
		edit:    addMethod{signature: "DVRevision() int64"},
	},
	{
		name:    "lease-promotion",
		purpose: "A new leader sorts many leases faster. It applies no entry meanwhile.",
		flag:    "--dv-disable=lease-inheritance",
		pkg:     "lease",
		in:      "lessor.Promote",
		edit:    insertBefore{call: "sort.Sort", stmt: "dvPresort(leases)", local: true},
	},
	{
		name: "lease-batches",
		purpose: "The renewals of a stream are served in batches, so that a wait is not multiplied by the number " +
			"of leases, and one renewal does not hold up the others.",
		flag: modeOff,
		pkg:  "etcdserver/api/v3rpc",
		in:   "NewLeaseServer",
		edit: wrapResult{with: "dvLeaseServer{LeaseServer: %s, member: s.DVMember()}"},
	},
	{
		name: "lease-streams",
		purpose: "A keep-alive stream that requires a leader stays open while the member syncs a new term, as long " +
			"as a leader is heard.",
		flag: modeOff,
		pkg:  "etcdserver/api/v3rpc",
		in:   "Server",
		edit: redirect{call: "newStreamInterceptor", to: "dvNewStreamInterceptor"},
	},
	{
		name:    "lease-time-to-live",
		purpose: "The leader reports a lease's time to live only while it is confirmed.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.LeaseTimeToLive",
		edit:    redirect{call: "s.leaseTimeToLive", to: "s.dvLeaseTimeToLive"},
	},
	{
		name: "lease-handler",
		purpose: "The leader serves forwarded renewals in batches and without waiting for unrelated entries, and " +
			"answers time-to-live requests only while its leadership is confirmed.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.LeaseHandler",
		edit: redirect{call: "leasehttp.NewHandler", to: "s.r.dv.LeaseHandler"},
	},
	{
		name:    "lease-expiry",
		purpose: "A leader that resumes after a pause does not revoke leases that its successor has renewed.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.revokeExpiredLeases",
		edit:    redirect{call: "s.LeaseRevoke", to: "s.dvRevokeExpired"},
	},
	{
		name:    "lease-checkpoint",
		purpose: "A leader that resumes after a pause does not shorten leases with outdated checkpoints.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "NewServer",
		edit:    redirect{call: "srv.ensureLeadership", to: "srv.dvMayCheckpoint"},
	},
	{
		name: "backend",
		purpose: "The revocation of a lease forces no commit, and the timer for commits rests while nothing is pending. " +
			"A database that a restore has fenced gets a clear error.",
		flag: "--dv-disable=batch-revocations",
		pkg:  "storage",
		in:   "newBackend",
		edit: redirect{call: "backend.New", to: "dvNewBackend"},
	},
}

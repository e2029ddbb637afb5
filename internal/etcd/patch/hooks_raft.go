package patch

// raftHooks connect the transport to the raft loop, and to the requests that pass through raft.
var raftHooks = []hook{
	{
		name: "transport",
		purpose: "The server passes its rafthttp transport to dvhooks.New and uses the transport that New " +
			"returns.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "NewServer",
		edit: wrapLiteral{typ: "rafthttp.Transport", call: "dvhooks.New(srv, %s)"},
	},
	{
		name:    "transport-assertions",
		purpose: "CutPeer and MendPeer, which etcd's tests use, accept either transport.",
		flag:    modeOff,
		pkg:     "etcdserver",
		places:  2,
		edit:    widenAssertion{typ: "*rafthttp.Transport", to: "dvhooks.Transport"},
	},
	{
		name:    "member-field",
		purpose: "The raft loop and the server share the state that raftdv adds to them.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "raftNode",
		edit:    addField{field: "dv dvhooks.Member"},
	},
	{
		name: "propose",
		purpose: "A request on which etcd would panic is refused. Any other is bound to a term and retried if it is " +
			"lost, and a member that has just started or resumed first waits until it knows the leader.",
		flag: retryOff + " (the refusal and the wait remain)",
		pkg:  "etcdserver",
		in:   "EtcdServer.processInternalRaftRequestOnce",
		edit: redirect{call: "s.r.Propose", to: "dvRequest{server: s, decoded: r}.propose"},
	},
	{
		name: "failed-proposal",
		purpose: "A request that is canceled or times out before it is applied counts as a failure in " +
			"etcd_server_request_duration_seconds. etcd counts only the errors of Propose, which no longer waits " +
			"for a leader.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.processInternalRaftRequestOnce",
		edit: insertBefore{call: "s.parseProposeCtxErr", stmt: "err = cctx.Err()"},
	},
	{
		name: "propose-member-change",
		purpose: "A member change on which etcd would panic is refused. A lost change of the voters fails at once, " +
			"and any other lost member change is retried.",
		flag: retryOff + " (the refusal remains)",
		pkg:  "etcdserver",
		in:   "EtcdServer.configure",
		edit: redirect{call: "s.r.ProposeConfChange", to: "s.dvProposeConfChange"},
	},
	{
		name:    "publish",
		purpose: "A member that starts during a change of leader does not wait for a timeout before it serves.",
		flag:    retryOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.publishV3",
		edit:    redirect{call: "s.raftRequest", to: "s.dvPublish"},
	},
	{
		name:    "vacancy",
		purpose: "The raft loop records when the leader was lost.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "raftNode.start",
		edit:    insertBefore{call: "rh.updateLead", stmt: "r.dv.NoteLeader(rh.getLead(), rd.SoftState.Lead)"},
	},
	{
		name: "apply-ahead",
		purpose: "Writes that are committed and stored are applied while the raft loop syncs later entries. No " +
			"snapshot is taken until raft has delivered them too.",
		flag: "--dv-disable=apply-ahead",
		pkg:  "etcdserver",
		in:   "EtcdServer.applyAll",
		edit: insertAfter{call: "s.applyWait.Trigger", stmt: "if s.dvApplyAhead(ep, apply) {\nreturn\n}"},
	},
	{
		name:    "answer",
		purpose: "A write that was committed early is answered only when the leader has committed it too.",
		flag:    "--dv-disable=early-commit",
		pkg:     "etcdserver",
		in:      "EtcdServer.applyEntryNormal",
		places:  2,
		edit:    redirect{call: "s.w.Trigger", to: "dvAnswer{server: s, index: e.GetIndex()}.trigger"},
	},
	{
		name: "replaced-entries",
		purpose: "A member that starts does not take a deposed leader's replaced entries for the log that follows " +
			"its snapshot.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "openWALFromSnapshot",
		edit: redirect{call: "w.ReadAll", to: "w.DVReadAll"},
	},
	{
		name: "prepare-wal",
		purpose: "A member that starts applies all member changes in its log but the last before it campaigns. It " +
			"does not start if --force-new-cluster was left set while a majority of the voters was added. " +
			"After a restore, it discards the saved positions in the old log.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "bootstrapWALFromSnapshot",
		edit: insertBeforeIf{
			cond: "cfg.ForceNewCluster",
			stmt: "if err := bwal.dvPrepare(cfg, ci); err != nil {\nreturn nil, err\n}",
		},
	},
	{
		name:    "force-new-cluster",
		purpose: "A forced new cluster keeps the writes that followers may have committed early.",
		flag:    "--dv-disable=early-commit",
		pkg:     "etcdserver",
		in:      "bootstrapWALFromSnapshot",
		edit: insertBefore{
			call: "bwal.CommitedEntries",
			stmt: "bwal.st.Commit = new(dvhooks.ForcedCommit(bwal.lg, bwal.snapshot, bwal.ents, bwal.st.GetCommit(), ci))",
		},
	},
	{
		name:    "consistent-term-method",
		purpose: "A forced new cluster can tell whether the WAL has the entry that the database has applied last.",
		flag:    "--dv-disable=early-commit",
		pkg:     "etcdserver/cindex",
		in:      "ConsistentIndexer",
		edit:    addMethod{signature: "DVTerm() uint64"},
	},
	{
		name:    "raft-limits",
		purpose: "Raft limits the bytes in flight to a follower, and delivers a burst of large entries in one Ready.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "bootstrappedRaft.newRaftNode",
		edit:    insertBeforeIf{cond: "len(b.peers) == 0", stmt: "dvhooks.SetRaftLimits(b.config)"},
	},
	{
		name:    "connect-node",
		purpose: "The raft node guards member changes, and the writes to the WAL are timed.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "NewServer",
		edit:    insertBefore{call: "tr.Start", stmt: "srv.dvConnectNode()"},
	},
	{
		name: "member-changes",
		purpose: "The raft node learns of a committed member change before any follower does. Until the change is " +
			"applied, the node accepts no other, and does not campaign if another follows in its log.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "raftNode.start",
		edit: insertBefore{call: "updateCommittedIndex", stmt: "r.dv.BeginReady(&rd)"},
	},
	{
		name: "reads",
		purpose: "A member asks a majority for the index of a linearizable read, a leader waits for entries that " +
			"were committed early, and a read survives a change of leader.",
		flag:   "--dv-disable=quorum-reads,early-commit,retry",
		pkg:    "etcdserver",
		places: 7,
		edit:   redirect{call: "s.read.LinearizableReadNotify", to: "s.dvReadNotify"},
	},
	{
		name:    "downgrade-reads",
		purpose: "The handler for downgrade queries reads in the same way as the rest of the server.",
		flag:    "--dv-disable=quorum-reads,early-commit,retry",
		pkg:     "etcdserver",
		in:      "downgradeEnabledHandler.ServeHTTP",
		edit:    redirect{call: "h.server.read.LinearizableReadNotify", to: "h.server.dvReadNotify"},
	},
	{
		name: "peer-requests",
		purpose: "Requests to other members take the route of raft's messages, and end when the server stops. A " +
			"request for the leader also ends when the leader changes.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "NewServer",
		edit: insertAfter{call: "tr.Start", stmt: "srv.peerRt = srv.r.dv.PeerRoundTripper(srv.peerRt)"},
	},
	{
		name:    "peer-handler-method",
		purpose: "The peer handler can reach the hooks of its server.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "ServerPeerV2",
		edit:    addMethod{signature: "DVMember() *dvhooks.Member"},
	},
	{
		name:    "peer-handler",
		purpose: "The peer handler also serves the HTTP requests that arrive over the raftdv transport.",
		flag:    modeOff,
		pkg:     "etcdserver/api/etcdhttp",
		in:      "NewPeerHandler",
		edit:    redirect{call: "newPeerHandler", to: "dvPeers{server: s}.newHandler"},
	},
	{
		name:    "wait-leader",
		purpose: "A request that waits for an election is forwarded as soon as there is a leader.",
		flag:    modeOff,
		pkg:     "etcdserver",
		places:  3,
		edit:    redirect{call: "s.waitLeader", to: "s.dvWaitLeader"},
	},
	{
		name:    "forwarded-promotion",
		purpose: "A forwarded promotion that was interrupted is retried only if it was not committed.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "EtcdServer.PromoteMember",
		edit:    redirect{call: "promoteMemberHTTP", to: "s.dvForwardPromotion"},
	},
	{
		name:    "revision-reads",
		purpose: "The reads of the revision index bypass etcd's read loop, so that no client waits for them.",
		flag:    "--dv-revision-index=off",
		pkg:     "etcdserver",
		in:      "raftNode.start",
		edit:    insertBeforeIf{cond: "len(rd.ReadStates) != 0", stmt: "r.dv.TakeRevisionReads(&rd)"},
	},
}

package patch

// transportPins cover rafthttp, which the transport replaces for some peers and drives for the others.
// Tests compare its metrics and the fields of its Transport with ours.
var transportPins = []pin{
	{
		hooks: "transport transport-assertions",
		pkg:   "etcdserver/api/rafthttp",
		decls: "Transporter Raft Transport.Send Transport.ActiveSince Transport.ActivePeers Transport.UpdatePeer " +
			"Transport.RemoveAllPeers peer.send maxPendingProposals",
		ours:   "internal/transport",
		reason: "The transport does this itself for the peers that a fabric reaches.",
	},
	{
		hooks:  "transport",
		pkg:    "etcdserver/api/rafthttp",
		decls:  "Transport.SendSnapshot snapshotSender.send snapshotHandler.ServeHTTP snapshotLimitByte",
		ours:   "internal/transport/snapshot",
		reason: "Snapshots are sent and received without this code, but with its limits and its reports to raft.",
	},
	{
		hooks: "transport",
		pkg:   "etcdserver/api/rafthttp",
		decls: "Transport.Start Transport.AddPeer Transport.AddRemote Transport.removePeer Transport.CutPeer " +
			"Transport.MendPeer startPeer",
		ours: "internal/etcd/compat/fallback.go",
		reason: "A peer keeps the Raft that the transport had when the peer was added, and can be removed and added " +
			"at any time.",
	},
	{
		hooks: "transport",
		pkg:   "etcdserver/api/rafthttp",
		decls: "Transport.Handler pipelineHandler.ServeHTTP streamHandler.ServeHTTP connReadLimitByte " +
			"addRemoteFromRequest checkPostResponse DefaultConnWriteTimeout",
		ours: "internal/etcd/compat/handler.go",
		reason: "Requests are authenticated before these handlers see them, and forwarded posts are served without " +
			"them.",
	},
	{
		hooks: "transport",
		pkg:   "etcdserver/api/rafthttp",
		decls: "peer.pick peer.stop streamWriter.run streamReader.run streamReader.dial pipeline.handle",
		ours:  "internal/etcd/compat/demand.go",
		reason: "rafthttp posts while it has no stream, and keeps dialing. log.go lists the messages that it logs " +
			"when it stops.",
	},
	{
		hooks:  "transport",
		pkg:    "etcdserver/api/rafthttp",
		decls:  "streamReader.decodeLoop msgAppV2Encoder.encode messageEncoder.encode",
		ours:   "internal/etcd/compat/receive.go",
		reason: "Streams pass on the field with the proof, except in appends.",
	},
	{
		hooks: "transport",
		pkg:   "etcdserver/api/rafthttp",
		decls: "NewRoundTripper newStreamRoundTripper checkClusterCompatibilityFromHeader checkVersionCompatibility " +
			"serverVersion minClusterVersion",
		ours:   "internal/etcd/compat/server.go",
		reason: "Peers are dialed and checked as rafthttp does it.",
	},
	{
		hooks: "transport",
		pkg:   "etcdserver/api/rafthttp",
		decls: "peerStatus.activate peerStatus.deactivate monitorProbingStatus",
		ours:  "internal/etcd/compat/link.go",
		reason: "The transport gives the same warnings, also in internal/transport/dialcheck.go, and counts the " +
			"active peers.",
	},
	{
		hooks:  "transport",
		module: clientPkgModule,
		pkg:    "transport",
		decls:  "TLSInfo.baseConfig",
		ours:   "internal/transport/auditor/authenticate.go",
		reason: "The audit repeats etcd's restrictions on the names in peer certificates.",
	},
	{
		hooks:  "transport peer-requests",
		pkg:    "etcdserver",
		decls:  "EtcdServer.getPeerHashKVs downgradeEnabledHandler.ServeHTTP",
		ours:   "internal/etcd/datacheck/hashkv.go",
		reason: "A stock peer is compared as in etcd's own check, after a query for downgrades has made it catch up.",
	},
	{
		hooks:  "transport",
		module: clientPkgModule,
		pkg:    "transport",
		decls:  "newTLSListener wrapTLS tlsListener.acceptLoop",
		ours:   "internal/etcd/compat/server.go",
		reason: "Relayed connections bypass the listener, so serverTLS repeats its checks, except of the address.",
	},
	{
		hooks:  "transport abort-snapshot",
		pkg:    "etcdserver/api/snap",
		decls:  "NewMessage Message.CloseWithError",
		ours:   "internal/transport/snapshot/send.go",
		reason: "The sender of a snapshot can close its source during a read, and reports the result once.",
	},
	{
		hooks:  "transport",
		pkg:    "storage/wal",
		decls:  "checkWALNames",
		ours:   "internal/transport/disk_probe.go",
		reason: "etcd ignores the probe's file in the WAL's directory.",
	},
}

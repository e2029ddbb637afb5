package patch

// servingPins cover the services for clients, and the shutdown.
var servingPins = []pin{
	{
		hooks:  "require-leader require-leader-stream",
		pkg:    "etcdserver",
		decls:  "EtcdServer.Leader",
		ours:   "internal/etcd/retry/retry.go",
		reason: "A Vacancy waits for the leader that this method returns.",
	},
	{
		hooks: "token debug-handler",
		pkg:   "auth",
		decls: "tokenSimple.assign tokenSimple.isValidSimpleToken",
		ours:  "internal/etcd/patch/_overlay/etcdserver/dv_token.go",
		reason: "A simple token names the entry before its login, and is looked up once that index is applied. " +
			"isFromFuture parses such tokens too.",
	},
	{
		hooks:  "client-calls",
		pkg:    "etcdserver",
		decls:  "EtcdServer.Authenticate EtcdServer.UserAdd EtcdServer.UserChangePassword",
		ours:   "internal/etcd/passwords/call.go",
		reason: "These requests hash a password after their read, if they make one, and before their proposal.",
	},
	{
		hooks:  "client-calls grpc-tuning admin-service",
		pkg:    "etcdserver/api/v3rpc",
		decls:  "Server",
		ours:   "raftdv/etcdhook/hooks/stop.go",
		reason: "Our interceptors must precede etcd's, and TuningOptions overrides etcd's options.",
	},
	{
		hooks:  "grpc-warnings",
		pkg:    "embed",
		decls:  "Config.SetupGlobalLoggers",
		ours:   "internal/etcd/grpcwarn",
		reason: "gRPC's warnings reach the standard error through this logger, one in each write.",
	},
	{
		hooks: "shared-port shared-port-options",
		pkg:   "embed",
		decls: "serveCtx.serve serveCtx.createMux configureHTTPServer grpcHandlerFunc accessController.ServeHTTP",
		ours:  "internal/etcd/sharedport",
		reason: "A connection that has moved skips these handlers, which must refuse no gRPC call under TLS. " +
			"ServerOptions repeats the HTTP server's limits, and replaces the gRPC server's credentials.",
	},
	{
		hooks: "listeners",
		pkg:   "embed",
		decls: "Etcd.serveClients serveCtx.serve",
		ours:  "internal/etcd/patch/_overlay/embed/dv_listeners.go",
		reason: "Nothing accepts a client's connection before the server is ready. The hook repeats which listeners " +
			"serve HTTP, and with which TLS settings and access control.",
	},
	{
		hooks:  "listeners",
		module: clientPkgModule,
		pkg:    "transport",
		decls:  "TLSInfo.baseConfig TLSInfo.ServerConfig TLSInfo.ClientConfig",
		ours:   "internal/etcd/expiry",
		reason: "A certificate file is read for each connection, and a CA file once. Automatic certificates are not verified.",
	},
	{
		hooks:  "listeners",
		pkg:    "embed",
		decls:  "Config.PeerSelfCert",
		ours:   "raftdv/etcdhook/hooks/certificates.go",
		reason: "The automatic peer certificate is recognized by its directory.",
	},
	{
		hooks:  "shared-port",
		pkg:    "embed",
		decls:  "stopServers",
		ours:   "internal/etcd/sharedport/listener.go",
		reason: "The HTTP server's Shutdown drains the connections that have moved, and Stop must follow it.",
	},
	{
		hooks:  "shared-port-options",
		pkg:    "auth",
		decls:  "authStore.AuthInfoFromTLS",
		ours:   "internal/etcd/sharedport/options.go",
		reason: "Our credentials must describe a client's certificate as gRPC's do.",
	},
	{
		hooks: "client-calls",
		pkg:   "etcdserver/api/v3rpc",
		decls: "togRPCError",
		ours:  "internal/etcd/redirect/unfit.go",
		reason: "etcd keeps only the message of an error that it does not know. proposal.RestoreCode relies on that " +
			"too.",
	},
	{
		hooks: "maintenance",
		pkg:   "etcdserver/api/v3rpc",
		decls: "NewMaintenanceServer maintenanceServer.Snapshot maintenanceServer.MoveLeader " +
			"maintenanceServer.Defragment",
		ours: "internal/etcd/patch/_overlay/etcdserver/api/v3rpc/dv_snapshot.go",
		reason: "The wrapper acts before these methods, and can fail a backup at any chunk. A backup holds the " +
			"database from its first chunk to its last. Only a leader serves MoveLeader.",
	},
	{
		hooks: "admin-service maintenance",
		pkg:   "etcdserver/api/v3rpc",
		decls: "AuthAdmin.isPermitted AuthAdmin.requireAuthInfo authMaintenanceServer.Status " +
			"authMaintenanceServer.Defragment authMaintenanceServer.MoveLeader",
		ours:   "raftdv/etcdhook/hooks/admin.go",
		reason: "permitUsers and permitRoot repeat these checks.",
	},
	{
		hooks:  "debug-handler",
		pkg:    "etcdserver",
		decls:  "EtcdServer.MemberList EtcdServer.requireAuthInfo",
		ours:   "raftdv/etcdhook/hooks/debug.go",
		reason: "The debug page needs the same credentials as the list of members.",
	},
	{
		hooks:  "lock",
		pkg:    "etcdserver/api/v3lock",
		decls:  "NewLockServer lockServer.Lock lockServer.Unlock",
		ours:   "internal/etcd/claim/servers.go",
		reason: "LockServer replaces Lock, and leaves the key to Unlock.",
	},
	{
		hooks:  "campaign",
		pkg:    "etcdserver/api/v3election",
		decls:  "NewElectionServer electionServer.Campaign electionServer.session",
		ours:   "internal/etcd/claim/servers.go",
		reason: "ElectionServer replaces Campaign.",
	},
	{
		hooks:  "lock campaign",
		module: clientModule,
		pkg:    "concurrency",
		decls: "NewSession NewMutex Mutex.Lock Mutex.tryAcquire Mutex.Unlock NewElection Election.Campaign " +
			"Election.Proclaim Election.Resign waitDelete waitDeletes",
		ours:   "internal/etcd/claim/claim.go",
		reason: "A claim replaces this code in the server, and shares its keys and its queue with etcd's clients.",
	},
	{
		hooks:  "shutdown-transfer",
		pkg:    "etcdserver",
		decls:  "EtcdServer.TryTransferLeadershipOnShutdown EtcdServer.MoveLeader EtcdServer.Stop",
		ours:   "internal/etcd/shutdown/handover.go",
		reason: "A HandOver chooses the successor and waits for it instead.",
	},
	{
		hooks:  "shutdown shutdown-peers",
		pkg:    "embed",
		decls:  "Etcd.Close stopServers",
		ours:   "internal/etcd/patch/_overlay/embed/dv_shutdown.go",
		reason: "dvStopClients takes the servers from serversC, so that Close skips its own steps for them.",
	},
}

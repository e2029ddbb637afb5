package patch

// servingHooks change the listeners and gRPC servers for clients, and how they shut down.
var servingHooks = []hook{
	{
		name:    "require-leader",
		purpose: "A request that requires a leader waits for an election that has just begun.",
		flag:    retryOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "newUnaryInterceptor",
		edit:    redirect{call: "s.Leader", to: "s.DVRequiredLeader"},
	},
	{
		name:    "require-leader-stream",
		purpose: "A new stream that requires a leader waits for an election that has just begun.",
		flag:    retryOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "newStreamInterceptor",
		edit:    redirect{call: "s.Leader", to: "s.DVRequiredLeader"},
	},
	{
		name:    "token",
		purpose: "A member that is slightly behind waits for a login, and does not refuse its token.",
		flag:    modeOff,
		pkg:     "etcdserver",
		in:      "NewServer",
		edit:    redirect{call: "auth.NewTokenProvider", to: "dvNewTokenProvider"},
	},
	{
		name: "maintenance",
		purpose: "A backup or hash from the leader covers the writes that followers have committed early, and " +
			"with early answers a backup fails if it cannot. A member announces a defragmentation before it begins.",
		flag: modeOff,
		pkg:  "etcdserver/api/v3rpc",
		in:   "NewMaintenanceServer",
		edit: wrapResult{with: "dvMaintenanceServer{MaintenanceServer: %s, member: s.DVMember()}"},
	},
	{
		name:    "lock",
		purpose: "A canceled Lock does not release the lock that a later call with the same lease has acquired.",
		flag:    modeOff,
		pkg:     "etcdserver/api/v3lock",
		in:      "NewLockServer",
		edit:    wrapResult{with: "dvhooks.LockServer(%s, c)"},
	},
	{
		name:    "campaign",
		purpose: "A canceled Campaign does not end the leadership that a later call with the same lease has won.",
		flag:    modeOff,
		pkg:     "etcdserver/api/v3election",
		in:      "NewElectionServer",
		edit:    wrapResult{with: "dvhooks.ElectionServer(%s, c)"},
	},
	{
		name: "shutdown",
		purpose: "A member that shuts down first transfers leadership, then stops all listeners concurrently and " +
			"terminates long-lived streams.",
		flag: modeOff,
		pkg:  "embed",
		in:   "Etcd.Close",
		edit: insertAfter{call: "e.closeOnce.Do", stmt: "e.dvStopClients()"},
	},
	{
		name: "client-calls",
		purpose: "The client gRPC servers track the calls that a shutdown must finish or terminate, and send the " +
			"clients of an impaired member elsewhere. They limit password hashing, and give a refused request " +
			"its status code.",
		flag: modeOff,
		pkg:  "etcdserver/api/v3rpc",
		in:   "Server",
		edit: insertBefore{
			call: "grpc.ChainUnaryInterceptor",
			stmt: "opts = append(opts, s.DVMember().CallOptions()...)",
		},
	},
	{
		name: "shutdown-transfer",
		purpose: "A leader that shuts down prefers a healthy successor. It waits neither for one that has exited, " +
			"nor a second time.",
		flag: modeOff,
		pkg:  "etcdserver",
		in:   "EtcdServer.Stop",
		edit: redirect{call: "s.TryTransferLeadershipOnShutdown", to: "s.DVHandOver"},
	},
	{
		name:    "client-listener",
		purpose: "A silent client does not keep a member from exiting, and a leader notices a burst as it arrives.",
		flag:    modeOff,
		pkg:     "embed",
		in:      "serveCtx.serve",
		edit:    insertBefore{call: "cmux.New", stmt: "sctx.l = s.DVMember().ClientListener(sctx.l)"},
	},
	{
		name: "shutdown-peers",
		purpose: "A member that has stopped does not wait a second for connections on which a peer has sent no " +
			"request.",
		flag: modeOff,
		pkg:  "embed",
		in:   "Etcd.Close",
		edit: redirect{call: "e.Peers[i].close", to: "e.Peers[i].dvClose"},
	},
	{
		name:    "grpc-tuning",
		purpose: "The gRPC servers for clients use fixed flow-control windows, and reuse their goroutines.",
		flag:    tuningOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "Server",
		edit: insertBefore{
			call: "grpc.NewServer",
			stmt: "opts = append(opts, s.DVMember().TuningOptions(s.Cfg.MaxRequestBytesWithOverhead())...)",
		},
	},
	{
		name:    "grpc-warnings",
		purpose: "Our newer gRPC does not warn of every client that disconnects with a stream open.",
		flag:    modeOff,
		pkg:     "embed",
		in:      "Config.SetupGlobalLoggers",
		edit:    redirect{call: "grpclog.NewLoggerV2", to: "dvhooks.NewGRPCLogger"},
	},
	{
		name:    "shared-port-options",
		purpose: "The gRPC server of a TLS port that also serves HTTP treats its own connections as net/http does.",
		flag:    tuningOff,
		pkg:     "embed",
		in:      "serveCtx.serve",
		edit:    insertAfter{call: "tlsinfo.ServerConfig", stmt: "gopts = sctx.dvSharedPortOptions(s, splitHTTP, gopts)"},
	},
	{
		name:    "shared-port",
		purpose: "On that port, the connections of grpc-go's clients move from net/http to gRPC's own server.",
		flag:    tuningOff,
		pkg:     "embed",
		in:      "serveCtx.serve",
		edit: insertAfter{
			call: "transport.NewTLSListener",
			stmt: "tlsl = sctx.dvSharedPortListener(s, splitHTTP, tlsl, srv, gs)",
		},
	},
	{
		name:    "debug-handler",
		purpose: "The client listeners also serve /dv/serving, and /debug/dv to callers that may list the members.",
		flag:    modeOff,
		pkg:     "embed",
		in:      "Etcd.serveClients",
		edit:    insertAfter{call: "etcdhttp.HandleHealth", stmt: "e.Server.DVMember().HandleDebug(mux)"},
	},
	{
		name: "listeners",
		purpose: "A member that lacks a leader after a disk rollback serves /metrics and /debug/dv before it is ready. " +
			"It learns whether its peer listeners admit anonymous callers, whose requests prove no empty twin.",
		flag: modeOff,
		pkg:  "embed",
		in:   "Etcd.serveClients",
		edit: insertAfter{call: "etcdhttp.HandleHealth", stmt: "e.dvDescribeListeners(mux)"},
	},
	{
		name:    "serving-handler",
		purpose: "The metrics listeners also serve /dv/serving.",
		flag:    modeOff,
		pkg:     "embed",
		in:      "Etcd.serveMetrics",
		edit:    insertAfter{call: "etcdhttp.HandleHealth", stmt: "e.Server.DVMember().HandleServing(metricsMux)"},
	},
	{
		name:    "admin-service",
		purpose: "The gRPC server for clients also serves the admin API.",
		flag:    modeOff,
		pkg:     "etcdserver/api/v3rpc",
		in:      "Server",
		edit:    insertAfter{call: "serverMetrics.InitializeMetrics", stmt: "s.DVMember().HandleServices(grpcServer)"},
	},
}

// Package grpcconn carries the connections between raftdv members over a program's existing gRPC
// server and client connections, so that raftdv needs no port and no credentials of its own.
//
// Use [Listen] for mesh.Config.Listener and [Dialer] for mesh.Config.Dial. Each connection is
// a call of the streaming method [Method]. The members' URLs keep the form http://host:port, and
// host:port selects the client connection. Leave Config.TLS nil, because gRPC's credentials and
// interceptors apply. Any client that may call the method can claim to be a member.
//
// The program must
//
//  1. call [Listen] once for each server, before the server starts to serve;
//  2. stop the member before it calls GracefulStop, which waits for all streams to end;
//  3. not apply deadlines or grpc.WaitForReady to the method, because the streams last for as long as
//     the members run, and because a refused call is how a member learns that a peer has exited; and
//  4. limit the delay between gRPC's connection attempts with grpc.WithConnectParams. The default
//     grows to two minutes, and a restarted peer cannot be dialed until the delay has passed.
//
// A server may set keepalive.ServerParameters.MaxConnectionAge. When it tells a client to go away, each
// connection continues in a new call, without loss or delay. MaxConnectionAgeGrace must leave the time to
// open a socket and start that call. A proxy that ends calls without such notice breaks the connections,
// and the members then dial again. A connection can also miss a notice that arrives just as its call
// starts. It then breaks when the grace period ends, which can cause an election.
//
// A member closes its listener when it stops, so it can be restarted only with a new server.
package grpcconn

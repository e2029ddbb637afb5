// Package revstore reads the revisions of an etcd server for package revindex, which the command
// raftdv also uses and which therefore does not depend on the server.
package revstore

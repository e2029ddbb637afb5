// Package shutdown lets an etcd server stop promptly without failing its clients' requests.
//
// [HandOver] transfers leadership, [Drain] ends the calls that would never finish, and
// [CloseSilent] closes the connections that never began one.
package shutdown

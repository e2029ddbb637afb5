// Package shutdown lets an etcd server stop promptly without failing its clients' requests.
//
// [HandOver] transfers leadership, and [CloseSilent] closes the connections that never began a call.
// Package redirect ends the calls that would never finish.
package shutdown

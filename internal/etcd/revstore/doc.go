// Package revstore reads the revisions of an etcd server for package revindex, which the admin API
// imports and which therefore must not depend on the server.
package revstore

// Package peek reads single fields of the requests in etcd's log entries. The hooks look at every
// entry, and decoding a whole request would copy its keys and values.
//
// All functions accept malformed input.
package peek

// Package expiry finds the certificates on which an etcd member's next TLS connection depends.
//
// It follows etcd, which reads a certificate file for each connection, but a CA file only at its start.
package expiry

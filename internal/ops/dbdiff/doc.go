// Package dbdiff describes saved databases of etcd, and finds the keys that differ between them.
package dbdiff

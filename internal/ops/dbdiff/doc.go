// Package dbdiff finds the keys that differ between saved databases of etcd.
package dbdiff

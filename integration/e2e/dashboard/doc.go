// Package dashboard tests internal/ops/dashboard against clusters of etcd-dv processes, both over HTTP and
// in a browser. It contains only tests.
package dashboard

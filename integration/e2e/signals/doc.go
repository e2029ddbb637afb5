// Package signals tests that etcd-dv hides nothing that stock etcd would tell an operator. It contains only tests.
//
// A stock cluster and an etcd-dv cluster suffer the same fault, under the same light load. The test records their
// signals: etcd's metrics of failure, warnings in the logs, failed health checks, and refused member changes. Each
// signal of stock etcd must also come from etcd-dv, and must last if it lasts with stock etcd. The exceptions are
// listed in differences_test.go, each with its reason and with a replacement that etcd-dv must give.
//
// No fault sets a clock, because Linux has only one wall clock for all processes. Package internal/transport tests
// the warning about clock drift.
//
// The test needs root and nftables. It logs all signals of both clusters:
//
//	make test-long PKG=./integration/e2e/signals
package signals

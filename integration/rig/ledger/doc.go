// Package ledger detects lost writes in benchmarks and demos. A [Ledger] records the writes that a
// cluster has acknowledged, and [Ledger.Verify] reads them back.
package ledger

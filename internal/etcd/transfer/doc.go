// Package transfer postpones a requested transfer of leadership until the successor has nearly caught up. See
// docs/design/requests.md#transfers.
package transfer

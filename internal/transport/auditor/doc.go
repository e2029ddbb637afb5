// Package auditor runs an audit.Auditor in a real process. It creates the signing key,
// authenticates the keys of peers, stores evidence on disk and keeps the findings for status
// reports.
package auditor

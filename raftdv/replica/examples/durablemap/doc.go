// Package durablemap is a complete service on package replica: a replicated map of strings that survives crashes,
// authenticates its members with TLS, and changes them while it runs.
package durablemap

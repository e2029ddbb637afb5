// Package auditor runs a member's claims.Auditor in a real process: it makes the key, knows the members' certificates, keeps
// evidence on disk, and remembers what was found.
package auditor

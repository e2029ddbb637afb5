// Package proposal protects etcd's proposals from faulty members.
//
// A [Validator] recognizes forwarded entries that would crash every member that applies them. A
// [Ledger] recognizes entries that were changed on their way from the proposer into the log. Neither
// has any influence on how a committed entry is applied.
package proposal

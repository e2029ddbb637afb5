// Package proposal protects etcd's log from faulty clients and members.
//
// [CheckRequest] and [CheckMemberChange] recognize the requests of a member's own clients on which etcd
// would panic. A [Validator] makes the same checks, and further ones, on forwarded entries. A [Ledger]
// recognizes entries that were changed on their way from the proposer into the log. None of them has any
// influence on how a committed entry is applied.
package proposal

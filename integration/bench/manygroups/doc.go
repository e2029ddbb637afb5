// Package manygroups compares package multiraft with the usual way to run many raft groups. Each
// measurement starts three host processes on loopback, and every group has a replica on each.
//
// Both systems run the same program (program.go), which keeps the logs in memory, appends each batch
// to a file and syncs it once. Both use the same transport, and send the messages of all groups to a
// host together. The baseline (ticked.go) ticks every RawNode every 100 ms, with a heartbeat for each
// tick, an election timeout of 1 s, and PreVote. It loses proposals when a leader fails, so the
// program proposes again as soon as it learns of a new leader. Both merge a group's consecutive
// appends.
//
// # Measurements
//
//   - kill and stop: The host with the most leaders gets SIGKILL or SIGSTOP. The survivors then
//     propose one entry in every group. The time runs from the signal until all are applied.
//   - idle: The hosts are measured with one group, and again with all groups. CPU time is that of the
//     busiest host, and traffic is the mean that the hosts' links send, including acknowledgements.
//     The heap per replica is the growth between the two, less the heap of bare RawNodes and their
//     storages in the same state.
//   - busy: Clients at each group's leader propose an entry and wait until it is applied.
package manygroups

// Package oktostop tests the answers of "raftdv status --ok-to-stop" on real clusters. It contains only tests.
//
// The test draws the state of a cluster from a seed, builds that state in network namespaces, and lets it
// settle. It then asks about one member, stops that member whatever the answer was, and writes. A yes is
// wrong if the writes fail. A no is wrong if the other members include a majority of the voters that are
// healthy and directly connected to each other. Both answers are allowed if the writes succeed only through
// a relay or an impaired member.
//
// A member that has no leader because its link with the leader is cut counts as impaired, as it does for
// "etcdctl endpoint health". No entry reaches it, so it looks the same whether or not it could store one.
//
// Further tests break only new connections, and check the answer for a member that could not return.
//
// If links flap or members keep crashing, the question has --wait, and the faults stay in their bad phase for
// the writes. A link that flaps or loses most packets counts as cut.
//
// The test knows the faults that it has injected and uses etcd's own API, so it shares no code with the command.
// It needs root and nftables:
//
//	make test-long PKG=./integration/e2e/oktostop
package oktostop

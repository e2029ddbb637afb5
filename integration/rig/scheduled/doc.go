// Package scheduled builds an emulated time-triggered network inside the virtual machine of package vm,
// and saturates its links. Run the machine with vm.Config.Counted, so that its timings do not depend on
// the load of the real host.
//
// A [Network] has one host for each member, one more for remote clients, and a switch. Each is a network
// namespace, so the caller's own network does not change:
//
//	vlan10 -> eth0 -------> portI -> bridge -> portJ -------> eth0 -> vlan10
//	          network card                     the switch's
//	          of host I                        queue for host J
//
// A veth device has no line rate, so token buckets stand in for it. The one on portJ is the link from
// the switch, and those on eth0 make a host's queues drain as a network card does. taprio must be the
// root queueing discipline, so it has a bucket below each of its queues. The schedule never opens both
// gates at once, so the two do not add up. A bucket fills while its gate is closed, so up to two more
// frames leave in each window than a card would send, and wait at portJ. The switch has no gates, and
// all hosts share one clock.
//
// To run etcd on the network, set cluster.Config.Placement to [Network.Placement] and
// cluster.Config.Dial to [Network.DialLocal], and give etcd-dv the priority of [Network.Schedule].
package scheduled

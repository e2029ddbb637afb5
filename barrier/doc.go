// Package barrier lets a fixed set of processes, the parties, pass numbered phases together, like
// MPI_Barrier. It needs no leader and no disk, and runs over any fabric: UDP, TCP, shared memory,
// RDMA or the simulator.
//
// Each process opens the barrier with its own ID and the URLs of all parties, of which there can be 64. peers
// maps each ID to a URL such as "http://10.0.0.1:7001". The URLs begin with http:// because the parties meet
// over HTTP there, even if their data then travels over UDP. The processes may start in any order.
//
//	network := mesh.Config{Peers: peers, ClusterID: run} // Each run of the job has its own number.
//	b, err := barrier.Open(barrier.Config{ID: id, Network: network})
//	if err != nil {
//		return err
//	}
//
//	for phase := int64(1); phase <= 10 && err == nil; phase++ {
//		work(phase)
//		err = b.Wait(ctx, phase) // A timeout names the missing parties.
//	}
//	return errors.Join(err, b.Close(ctx))
//
// The other imports are [github.com/raftdv/dv/fabric] and [github.com/raftdv/dv/fabric/mesh].
//
// Phases are numbered from 1. A party arrives at a phase with [Barrier.Arrive], which does not
// block, or with [Barrier.Wait]. An arrival includes all earlier phases. A phase has passed when all
// parties have arrived at it, and [Barrier.Passed] returns the highest such phase.
//
// # Failures and restarts
//
// No phase passes without every party, so the others wait for one that has failed until it restarts
// or their contexts are done. Lost packets and cut links only delay a phase.
//
//   - A restart does not withdraw an arrival. The parties that have heard it keep counting it, so
//     arrive only when the work of the phase would survive a crash, if the others depend on that.
//   - A restarted party begins at phase 0, and hears the latest arrival of each running party. It
//     can repeat its phases, without waiting for those that the others have reached, or it can
//     continue at a phase that it has saved itself.
//   - [Barrier.Close] waits for all parties to call it, so a party can restart even in the last
//     phase.
//   - A party that calls Close gives up the remaining phases, and the others' waits for them fail with
//     [ErrAbandoned]. A process that is going to restart should therefore exit without calling Close.
//
// # Repeated runs
//
// Give every run of a job a new Network.ClusterID, such as the scheduler's number for the job, and keep it when
// a single party restarts. Open refuses the ID 0, unless Config.Attach replaces the network. The following rules
// are for runs that share a ClusterID.
//
// A party may start the next run of the program on the same address as soon as its Close has returned
// nil. No process of the earlier run then counts for it. A process that starts after all parties have
// called Close belongs to the next run, so do not restart one that was killed in Close.
//
// If Close has failed or was not called, a new run looks like a restart to the processes that remain,
// and their arrivals would let its phases pass early. Stop all of them first. Runs with different values
// of Network.ClusterID never count for each other, however they end.
//
// # Trust
//
// A party announces only its own arrivals, and the port identifies it. Without Network.TLS, parties
// are not authenticated. A party that lists other parties than this one, or that sends a malformed
// announcement, counts as missing.
//
// # Alternatives
//
// This barrier carries no data, and says nothing about messages that are still in flight. If
// everything sent before a barrier must be delivered before it, or if parties leave and return, see
// the example named Barrier in package [github.com/raftdv/dv/ordered]. There, each party needs a disk,
// and a majority of the parties must be running.
//
// Raft's messages can cross a barrier too, which gives all voters the appends and vote requests in
// one global order. Start etcd-dv with --dv-delivery=ordered, or set OrderedDelivery in the Config of a
// [github.com/raftdv/dv/raftdv.Node]. See docs/design/order.md for the guarantees. All these barriers
// are computed by package [github.com/raftdv/dv/barrier/frontier].
//
// etcd's DoubleBarrier recipe is slower (see docs/operators/performance.md#barriers), and its calls take no
// timeout. In return, its parties need to know only how many they are and etcd's address, and accept no
// connections. Its arrivals are keys in etcd, so they are durable, visible and under access control. Its Leave
// stops waiting for a dead party when that party's lease expires.
package barrier

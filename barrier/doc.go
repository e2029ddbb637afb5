// Package barrier lets a fixed set of processes, the parties, pass numbered phases together, like
// MPI_Barrier. It needs no leader and no disk, and runs over any fabric: UDP, TCP, shared memory,
// RDMA or the simulator.
//
// Each process opens the barrier with its own ID and the URLs of all parties. They may start in any
// order.
//
//	peers := map[fabric.MemberID]string{
//		1: "http://10.0.0.1:7001",
//		2: "http://10.0.0.2:7001",
//		3: "http://10.0.0.3:7001",
//	}
//	b, err := barrier.Open(barrier.Config{ID: id, Network: mesh.Config{Peers: peers}})
//	if err != nil {
//		return err
//	}
//	defer b.Close(ctx) // The others may still need this party's last arrival.
//
//	for phase := int64(1); phase <= 10; phase++ {
//		work(phase)
//		if err := b.Wait(ctx, phase); err != nil {
//			return err // If ctx is done, the error names the missing parties.
//		}
//	}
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
//     phase. Once it has called Close itself, the others may be gone when it returns.
//   - A party may start the next run of the program on the same address as soon as Close returns.
//     The parties of the earlier run then no longer count for it. That does not hold if a process
//     was killed or cut off, or if Close failed, because a new run then looks like a restart. In
//     that case, stop all processes first, or give each run its own Network.ClusterID.
//
// # Trust
//
// A party announces only its own arrivals, and the port identifies it. Without Network.TLS, parties
// are not authenticated. A party that lists other parties than this one, or that sends a malformed
// announcement, counts as missing.
//
// # Barriers that order messages
//
// This barrier carries no data, and says nothing about messages that are still in flight. If
// everything sent before a barrier must be delivered before it, or if parties leave and return, see
// the example named Barrier in package [github.com/raftdv/dv/ordered].
//
// Raft's messages can cross a barrier too, which gives all voters the appends and vote requests in
// one global order. Start etcd-dv with --dv-delivery=ordered, or set OrderedDelivery in the Config of a
// [github.com/raftdv/dv/raftdv.Node]. See docs/design/order.md for the guarantees. All these barriers
// are computed by package [github.com/raftdv/dv/barrier/frontier].
package barrier

package transport

import (
	"bytes"
	"testing"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// The snapshot is sent as soon as frames can be, and may have to wait for the bulk connection.
func TestSnapshotAvoidsFabricsThatCarryPriority(t *testing.T) {
	t.Parallel()

	for _, route := range []string{mesh.FabricUDP, mesh.FabricStream} {
		t.Run(route, func(t *testing.T) {
			o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{route}, Priority: 3}}}
			nodes := startNodes(t, o, o)
			onRoute(t, route, nodes...)
			poll.Until(t, "the peer responds", nodes[0].dv.peer(2).responds)

			db := randomDB(3*snapshot.Chunk + 1)
			wantEnd(t, sendSnap(nodes[0], 2, 1, bytes.NewReader(db), len(db)), true)
			wantSaved(t, nodes[1], 1, db)

			for _, f := range nodes[0].dv.ports.list {
				if frames := bulkFrames(f); (frames > 0) != (f.Name == mesh.FabricBulk) {
					t.Errorf("%d snapshot frames were sent over %s, want them all over %s", frames, f.Name, mesh.FabricBulk)
				}
			}
		})
	}
}

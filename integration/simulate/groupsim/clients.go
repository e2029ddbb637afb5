package groupsim

import (
	"encoding/binary"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// requestTimeout is how long the core retries the requests of the random workload.
const requestTimeout = 1500 * time.Millisecond

// A request is a proposal or a read. Its number is the entry's data or the read's context.
type request struct {
	number uint64
	at     *replica
	floor  uint64 // the group's commit index when the request was made
	index  uint64 // where the proposal was committed, or the read index; 0 until then
	err    error  // why the core refused the request
}

// request returns the request that an entry's data or a read's context identifies.
func (c *cluster) request(data []byte) *request { return c.requests[binary.BigEndian.Uint64(data)] }

// submit creates a request and calls the core in the replica's process.
func (c *cluster) submit(r *replica, kind string, call func(q *request, data []byte) error) *request {
	q := &request{number: uint64(len(c.requests)), at: r}
	c.requests = append(c.requests, q)

	r.host.after(0, func() {
		if r.g.replicas[r.host.id] != r {
			return // The replica was deleted in the meantime.
		}

		q.floor = r.g.commitIndex()
		q.err = call(q, binary.BigEndian.AppendUint64(nil, q.number))
		if c.detailed(r.g) {
			c.trace(r.g, "host %v: %s %x, error %v", r.host.id, kind, q.number, q.err)
		}
	})
	return q
}

func (c *cluster) propose(r *replica, timeout time.Duration) *request {
	h := r.host
	return c.submit(r, "proposal", func(_ *request, data []byte) error {
		data = append(data, make([]byte, pick(c, 0, 0, 0, 300))...)
		return h.core.Propose(h.now(), r.g.id, &raftpb.Entry{Data: data}, h.now()+timeout)
	})
}

func (c *cluster) read(r *replica, timeout time.Duration) *request {
	h := r.host
	return c.submit(r, "read", func(q *request, data []byte) error {
		if c.cfg.bug == readLocally {
			c.checkRead(r, q, r.applied)
			return nil
		}
		return h.core.ReadIndex(h.now(), r.g.id, data, h.now()+timeout)
	})
}

// transfer asks a replica to make another one the leader.
func (c *cluster) transfer(r, to *replica) {
	c.submit(r, "transfer to "+to.host.id.String(), func(*request, []byte) error {
		c.count("leadership transfers requested")
		return r.host.core.TransferLeadership(r.host.now(), r.g.id, to.host.id)
	})
}

// anyReplica returns a random replica of g.
func (c *cluster) anyReplica(g *group) *replica {
	for {
		if r := pick(c, g.replicas[:]...); r != nil {
			return r
		}
	}
}

// scheduleClients schedules bursts of requests during the next d. A burst goes to a few groups, so
// that each group also sleeps through some of the faults.
func (c *cluster) scheduleClients(d time.Duration) {
	const bursts, perBurst = 12, 40
	for range bursts {
		length := pick(c, 5*time.Millisecond, 100*time.Millisecond, time.Second)
		begin := c.between(0, d-length)
		targets := c.rng.Perm(numGroups)[:pick(c, 1, 4, 20)]

		for range perBurst {
			g := c.groups[pick(c, targets...)]
			c.net.After(begin+c.between(0, length), func() {
				r := c.anyReplica(g)
				switch p := c.rng.Float64(); {
				case p < 0.65:
					c.propose(r, requestTimeout)
				case p < 0.95:
					c.read(r, requestTimeout)
				default:
					c.transfer(r, c.anyReplica(g))
				}
			})
		}
	}
}

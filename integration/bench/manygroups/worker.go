package manygroups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/raftdv/multiraft"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// stepTimeout bounds each step of a host, in addition to the step's Duration.
	stepTimeout = 15 * time.Second
	connectPoll = 5 * time.Millisecond
	// maxCommitters limits the goroutines of opCommit, whose descriptors would count as heap.
	maxCommitters = 1000
	// bareGroups is the number of groups from which the heap of a bare RawNode is computed.
	bareGroups = 600
)

// A setup is the first message to a host process.
type setup struct {
	ID     uint64
	System string
	Peers  map[fabric.MemberID]string
	Dir    string
	Groups int
}

// A step is a further message. The host answers each message with measure.Numbers.
type step struct {
	Op               op
	From, To, Stride int // the groups of opAdd and opCommit
	Clients, Size    int // of opBusy
	Duration         time.Duration
}

type op int

const (
	opAdd     op = iota // add groups
	opCommit            // commit one entry in each group
	opLeaders           // count the groups that the host leads
	opHeap              // collect garbage and measure the heap
	opIdle              // measure CPU time and traffic
	opBare              // measure the heap of a bare RawNode
	opBusy              // run clients for the groups that the host leads
)

// Serve is the main function of a host process. It executes the steps that it reads from in, and
// returns when in is closed. The process must then exit.
func Serve(in io.Reader, out io.Writer) error {
	dec, enc := json.NewDecoder(in), json.NewEncoder(out)
	var s setup
	if err := dec.Decode(&s); err != nil {
		return fmt.Errorf("read the host's setup: %w", err)
	}
	p, err := startProgram(s)
	if err != nil {
		return err
	}
	failed := make(chan error, 2)
	go func() { failed <- p.serve() }()
	go func() {
		for result := (measure.Numbers{}); ; {
			var st step
			err := errors.Join(enc.Encode(result), dec.Decode(&st))
			if err == nil {
				result, err = p.execute(st)
			}
			if err != nil {
				failed <- err
				return
			}
		}
	}()
	if err := <-failed; !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// startProgram starts a system, and returns when it reaches its peers over UDP.
func startProgram(s setup) (*program, error) {
	l, err := hostproc.Listener()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return nil, err
	}

	p := &program{id: s.ID, retries: s.System == baseline, replicas: make([]replica, s.Groups), waiters: map[uint64]waiter{}}
	id := fabric.MemberID(s.ID)
	network := mesh.Config{Peers: s.Peers, Listener: l}
	if p.retries {
		p.system, err = startTicked(id, network)
		go p.retryOld()
	} else {
		p.system, err = multiraft.Start(multiraft.Config{ID: id, Network: network, Dir: s.Dir})
	}
	if err != nil {
		return nil, err
	}
	if p.wal, err = os.Create(filepath.Join(s.Dir, "wal")); err != nil {
		return nil, err
	}
	notUDP := func(p status.Peer) bool { return p.Route != mesh.FabricUDP }
	for deadline := time.Now().Add(stepTimeout); slices.ContainsFunc(p.system.State().Peers, notUDP); time.Sleep(connectPoll) {
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("host %d did not reach its peers over UDP within %v", s.ID, stepTimeout)
		}
	}
	return p, nil
}

func (p *program) execute(s step) (measure.Numbers, error) {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout+s.Duration)
	defer cancel()
	switch s.Op {
	case opAdd:
		for g := s.From; g < s.To; g++ {
			if err := p.addGroup(g); err != nil {
				return nil, err
			}
		}
		return nil, nil
	case opCommit:
		var clients errgroup.Group
		clients.SetLimit(maxCommitters)
		for g := s.From; g < s.To; g += s.Stride {
			clients.Go(func() error { return p.commit(ctx, g, entrySize) })
		}
		if err := clients.Wait(); err != nil {
			return nil, fmt.Errorf("commit an entry in each of the groups %d to %d: %w", s.From, s.To-1, err)
		}
		return nil, nil
	case opLeaders:
		return measure.Numbers{"leaders": float64(len(p.led()))}, nil
	case opHeap:
		return measure.Numbers{"heap": liveHeap()}, nil
	case opIdle:
		return p.idle(s.Duration)
	case opBare:
		return bareHeap()
	case opBusy:
		return p.busy(ctx, s)
	}
	return nil, fmt.Errorf("unknown step %d", s.Op)
}

// liveHeap returns the bytes in reachable objects. It leaves no work for the background scavenger.
func liveHeap() float64 {
	runtime.GC() // Pools take two collections to empty.
	debug.FreeOSMemory()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func (p *program) idle(d time.Duration) (measure.Numbers, error) {
	var before, after unix.Rusage
	sent, begin := p.bytesSent(), time.Now()
	err := unix.Getrusage(unix.RUSAGE_SELF, &before)
	time.Sleep(d)
	err = errors.Join(err, unix.Getrusage(unix.RUSAGE_SELF, &after))
	elapsed := time.Since(begin)
	cpu := after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano()
	return measure.Numbers{"cpu": 100 * float64(cpu) / float64(elapsed), "bytes": (p.bytesSent() - sent) / elapsed.Seconds()}, err
}

func (p *program) bytesSent() (n float64) {
	for _, peer := range p.system.State().Peers {
		for _, l := range peer.Links {
			n += float64(l.BytesSent)
		}
	}
	return n
}

// bareHeap measures the mean heap of a RawNode and its storage in a group of three that has elected
// a leader and committed one entry.
func bareHeap() (measure.Numbers, error) {
	kept := make([]*raft.RawNode, 0, bareGroups)
	before := liveHeap()
	for g := range bareGroups {
		nodes, err := bareGroup()
		if err != nil {
			return nil, err
		}
		kept = append(kept, nodes[g%hosts])
	}
	heap := liveHeap() - before
	runtime.KeepAlive(kept)
	return measure.Numbers{"heap": heap / bareGroups}, nil
}

func bareGroup() (nodes [hosts]*raft.RawNode, err error) {
	var logs [hosts]*raft.MemoryStorage
	for i := range nodes {
		var cfg *raft.Config
		logs[i], cfg = newReplica(uint64(i + 1))
		if nodes[i], err = raft.NewRawNode(cfg); err != nil {
			return nodes, err
		}
	}
	settle := func() (err error) {
		for slices.ContainsFunc(nodes[:], (*raft.RawNode).HasReady) {
			for i, n := range nodes {
				rd := n.Ready()
				err = errors.Join(err, store(logs[i], &rd))
				n.Advance(rd)
				for _, m := range rd.Messages {
					err = errors.Join(err, nodes[m.GetTo()-1].Step(m))
				}
			}
		}
		return err
	}
	return nodes, errors.Join(nodes[0].Campaign(), settle(), nodes[0].Propose(make([]byte, entrySize)), settle())
}

// busy measures the commit rate of the groups that this host leads. The clients run for a fifth of
// the duration before they are counted.
func (p *program) busy(ctx context.Context, s step) (measure.Numbers, error) {
	var commits atomic.Int64
	var enough atomic.Bool
	var clients errgroup.Group
	for _, g := range p.led() {
		for range s.Clients {
			clients.Go(func() (err error) {
				for err == nil && !enough.Load() {
					err = p.commit(ctx, g, s.Size)
					commits.Add(1)
				}
				return err
			})
		}
	}
	time.Sleep(s.Duration / 5)
	first, begin := commits.Load(), time.Now()
	time.Sleep(s.Duration - s.Duration/5)
	rate := float64(commits.Load()-first) / time.Since(begin).Seconds()
	enough.Store(true)
	return measure.Numbers{"commits": rate}, clients.Wait()
}

package bench

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

// stepTimeout bounds the time in which a member's process answers a message.
const stepTimeout = time.Minute

// A raftSetup is the first message to a member's process.
type raftSetup struct {
	System string
	Port   string
	ID     uint64
	Addrs  map[uint64]string // of all members, whose IDs start at 1

	Durable   bool   // whether the log must be synced to Dir
	Bolt      bool   // see RaftSetting.Bolt
	Dir       string // the member's own
	SharedDir string // for shared memory

	// These are empty without TLS.
	CertFile string
	KeyFile  string
	CAFile   string

	Size     int // of each proposal
	Clients  int
	Load     string // see LoadReads
	Restarts bool   // whether Dir holds the log of an earlier process
}

// A raftOp says what a member does before it answers with its status.
type raftOp int

const (
	opStatus   raftOp = iota
	opCampaign        // the member raftStep.At starts the first election
	opLoad            // the member raftStep.At starts its clients
	opRecord          // the clients begin to record latencies
	opStop            // the clients make no further proposals
	opFinish          // all members check their routes, and the idle clients report their latencies
	opTrim            // all members drop the entries up to raftStep.Index
	opSnapshot        // the member raftStep.At replaces the start of its log with a snapshot
)

// A raftStep is any later message to a member's process.
type raftStep struct {
	Op    raftOp
	At    uint64
	Rate  int // see RaftSetting.Rate
	Count int // if not 0, the number of proposals after which the clients stop
	Index uint64
}

// The names of the values in a member's status. Those that do not apply are missing.
const (
	statusLeader       = "leader"
	statusTerm         = "term"
	statusIndex        = "index" // of the last applied entry
	statusApplied      = "applied"
	statusAppliedTally = "applied_tally" // a checksum
	statusHistory      = "history"       // a checksum
	statusSeconds      = "seconds"       // since the process began
	statusCPU          = "cpu_us"
	statusMessages     = "messages"
	statusBytes        = "bytes"
	statusWireBytes    = "wire_bytes"
	statusFallback     = "fallback" // 1 if messages have taken a slower route

	// These are only those of a restarted member. The times are like statusSeconds.
	statusReceivedAt  = "received_at"     // when it first stored entries or a snapshot of the leader
	statusReceivedCPU = "received_cpu_us" // statusCPU at that time
	statusChangedAt   = "changed_at"      // when its state last changed
	statusRestored    = "restored"        // 1 if it has restored a snapshot

	statusReads             = "reads"
	statusRecorded          = "recorded"     // 1 if the clients have recorded a latency
	statusAcknowledged      = "acknowledged" // present when the clients are idle
	statusAcknowledgedTally = "acknowledged_tally"
	statusMedian            = "p50_us"
	statusP99               = "p99_us"
)

// A raftHost is the process of one member.
type raftHost struct {
	env    raftEnv
	member *raftMember
	began  time.Time

	mu         sync.Mutex // guards history, historyErr and recovery, and writes to load
	history    history
	historyErr error           // the first violation, after which nothing more is applied
	recovery   measure.Numbers // the values that only a restarted member has
	load       *raftLoad       // nil unless the clients are in this process
}

// ServeRaft runs one member for RunRaft. It answers the messages from in on out, until in ends or the member
// fails. The process must then exit, because ServeRaft does not stop the member.
func ServeRaft(in io.Reader, out io.Writer) error {
	ctx, fail := context.WithCancelCause(context.Background())
	h := &raftHost{began: time.Now(), recovery: measure.Numbers{}}
	h.env.fail = fail
	go func() { fail(h.serve(json.NewDecoder(in), json.NewEncoder(out))) }()

	<-ctx.Done()
	if err := context.Cause(ctx); err != io.EOF {
		return err
	}
	return nil
}

func (h *raftHost) serve(requests *json.Decoder, answers *json.Encoder) error {
	if err := requests.Decode(&h.env.raftSetup); err != nil {
		return err
	}
	timeout := time.AfterFunc(stepTimeout, func() { h.env.fail(fmt.Errorf("the member has hung for %v", stepTimeout)) })
	if err := h.start(); err != nil {
		return err
	}

	// The setup is answered like opStatus.
	for step := (raftStep{}); ; {
		status, err := h.do(step)
		if err != nil {
			return err
		}
		timeout.Stop()
		if err := answers.Encode(status); err != nil {
			return err
		}

		if err := requests.Decode(&step); err != nil {
			return err
		}
		timeout.Reset(stepTimeout)
	}
}

// start starts the member, and waits until it is connected to the others.
func (h *raftHost) start() (err error) {
	env := &h.env
	system, ok := findRaftSystem(env.System)
	if !ok {
		return fmt.Errorf("system %q is unknown", env.System)
	}
	h.history = history{size: env.Size, applied: make(tally, env.Clients)}
	env.apply = h.apply
	env.save = h.save
	env.restore = h.restore
	env.received = h.received

	if err := os.MkdirAll(env.Dir, 0o700); err != nil {
		return err
	}
	if env.Bolt {
		if env.state, err = openBoltState(env); err != nil {
			return err
		}
	}
	env.listener, err = hostproc.Listener()
	if err != nil {
		return err
	}
	env.tls, err = env.loadTLS()
	if err != nil {
		return fmt.Errorf("load the certificates: %w", err)
	}

	h.member, err = system.start(env)
	if err != nil || h.member.checkRoutes == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	return task.Retry(ctx, readyPoll, h.member.checkRoutes)
}

func (s *raftSetup) loadTLS() (*tls.Config, error) {
	if s.CertFile == "" {
		return nil, nil
	}

	certificate, certificateErr := tls.LoadX509KeyPair(s.CertFile, s.KeyFile)
	authorities, authoritiesErr := tlsutil.NewCertPool([]string{s.CAFile})
	return &tls.Config{
		Certificates: []tls.Certificate{certificate},
		RootCAs:      authorities,
		ClientCAs:    authorities,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}, errors.Join(certificateErr, authoritiesErr)
}

// apply is the member's state machine.
func (h *raftHost) apply(data []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.historyErr != nil {
		return
	}

	h.noteChange()
	client, err := h.history.apply(data)
	if err != nil {
		h.historyErr = fmt.Errorf("member %d: %w", h.env.ID, err)
	} else if h.load != nil {
		h.load.acknowledge(client)
	}
}

// do performs a step, and returns the member's status from just before it.
func (h *raftHost) do(step raftStep) (measure.Numbers, error) {
	status, err := h.status()
	if err != nil {
		return nil, err
	}

	m := h.member
	isAddressed := step.At == h.env.ID
	switch {
	case step.Op == opCampaign && isAddressed && m.campaign != nil && status[statusLeader] == 0:
		err = m.campaign()
	case step.Op == opLoad && isAddressed:
		h.startLoad(step)
	case step.Op == opRecord && h.load != nil:
		h.load.recording.Store(true)
	case step.Op == opStop && h.load != nil:
		h.load.stopping.Store(true)
	case step.Op == opFinish:
		err = h.finish(status)
	case step.Op == opTrim && m.trim != nil:
		err = m.trim(step.Index)
	case step.Op == opSnapshot && isAddressed:
		err = m.snapshot()
	}
	return status, err
}

func (h *raftHost) startLoad(step raftStep) {
	if h.load == nil {
		h.mu.Lock()
		h.load = newRaftLoad(h.member, &h.env)
		h.mu.Unlock()
	}
	h.load.start(step.Rate, step.Count)
}

// finish adds the values that are needed only at the end of a measurement to status.
func (h *raftHost) finish(status measure.Numbers) error {
	if h.load != nil {
		latencies := h.load.latencies()
		status[statusMedian] = latencies.Stat("p50")
		status[statusP99] = latencies.Stat("p99")
	}
	if h.member.checkRoutes == nil {
		return nil
	}

	err := h.member.checkRoutes()
	if errors.Is(err, errDisturbed) {
		status[statusFallback] = 1
		return nil
	}
	return err
}

func (h *raftHost) status() (measure.Numbers, error) {
	m := h.member
	l := m.leadership()
	status := measure.Numbers{statusLeader: float64(l.leader), statusTerm: float64(l.term)}
	if m.appliedIndex != nil {
		status[statusIndex] = float64(m.appliedIndex())
	}
	if m.traffic != nil {
		t := m.traffic()
		status[statusMessages] = float64(t.messages)
		status[statusBytes] = float64(t.bytes)
		status[statusWireBytes] = float64(t.wire)
	}

	// The clients come before the history, which then includes all that they have seen.
	if h.load != nil {
		maps.Copy(status, h.load.status())
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	maps.Copy(status, h.recovery)
	cpu, err := cpuTime()
	status[statusCPU] = microseconds(cpu)
	status[statusSeconds] = time.Since(h.began).Seconds()
	status[statusApplied] = float64(h.history.applied.total())
	status[statusAppliedTally] = float64(h.history.applied.checksum())
	status[statusHistory] = float64(h.history.checksum)
	return status, errors.Join(h.historyErr, err)
}

func (l *raftLoad) status() measure.Numbers {
	status := measure.Numbers{}
	for _, c := range l.clients {
		status[statusReads] += float64(c.reads.Load())
	}
	if l.recorded.Load() {
		status[statusRecorded] = 1
	}
	if l.idle.Load() {
		acknowledged := l.acknowledged()
		status[statusAcknowledged] = float64(acknowledged.total())
		status[statusAcknowledgedTally] = float64(acknowledged.checksum())
	}
	return status
}

package simulate

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/core/engine"
)

const (
	checkA2 = "A2"
	// auditTime is the simulated duration of one auditor step.
	auditTime = 200 * time.Microsecond
	// attackTime is how long an attack is observed.
	attackTime = 4 * time.Second
	// stepDelay is the time before each step of an attack, in which some writes are committed.
	stepDelay = 100 * time.Millisecond
	// attackerID is the ID of the Byzantine member, and witnessID that of an honest one that is not the victim.
	attackerID = 2
	witnessID  = 3
)

// newAuditor creates the signing key and the auditor of a process. The simulator has no certificates.
// By default a key is trusted only if it is received directly from its owner. Strict mode requires
// certificates, for which the record of who has created each key stands in.
func (n *node) newAuditor() {
	if !n.c.cfg.Audit {
		return
	}

	random := entropy{rng: stream(n.c.cfg.Seed, streamKeys+uint64(n.m.id)<<20+n.inc)}
	newSigner := func(id fabric.MemberID) *audit.Signer {
		var seed [32]byte
		_, _ = random.Read(seed[:]) // never fails
		s, err := audit.NewSigner(audit.Owner{Member: id, Incarnation: n.inc}, seed, nil)
		n.must(err)
		n.m.keys = append(n.m.keys, s.Key.Public)
		return s
	}

	cfg := audit.Config{Signer: newSigner(n.m.id), Strict: n.options.Strict, LeaderKeys: n.m.leaderKeys}
	if cfg.Strict {
		cfg.Owns = func(k *audit.Key, _ bool) bool { return slices.Contains(n.c.member(k.Member).keys, k.Public) }
	}
	if h := n.c.cfg.hooks.auditor; h != nil {
		h(n, &cfg)
	}
	n.auditor = audit.New(cfg).Step
	n.signEntries = cfg.Signer.SignEntries

	if a := n.c.cfg.attack; a != nil && n.m.id == attackerID {
		n.attacker = byzantine.New(a.attack, attackerID, otherRegister)
		n.attacker.SetSigner(cfg.Signer, newSigner)
		n.auditor = n.attacker.Step
		n.signEntries = n.attacker.SignEntries
	}
}

// loadAudit shows the engine the log with which the process starts.
func (n *node) loadAudit() {
	first, _ := n.log.FirstIndex() // A log in memory returns no errors here.
	last, _ := n.log.LastIndex()
	if !n.c.cfg.Audit || last < first {
		return
	}

	hard, _, _ := n.log.InitialState()
	entries, err := n.log.Entries(first, last+1, math.MaxUint64)
	n.must(err)
	n.features.Audit.Load(entries, hard.GetCommit())
}

// attack returns the messages that the attacker sends in place of msgs.
func (n *node) attack(msgs []*raftpb.Message) []*raftpb.Message {
	send, inject := n.attacker.Send(msgs)
	for _, m := range inject {
		n.sim.After(auditTime, func() {
			_ = n.rn.Step(m)
			n.settle()
		})
	}
	return send
}

func otherRegister(put []byte) []byte {
	put = bytes.Clone(put)
	put[commandLen-1] = (put[commandLen-1] + 1) % keys
	return put
}

// audit runs one auditor step asynchronously and passes the result to the engine.
func (n *node) audit(in *audit.Input) {
	n.sim.After(auditTime, func() {
		out := n.auditor(in)
		n.c.report.AuditPackets += len(out.Packets)
		if out.SaveKeys != nil {
			n.m.leaderKeys = out.SaveKeys
		}
		for i := range out.Findings {
			n.found(&out.Findings[i])
		}

		n.eng.Audited(n.instant(), &out)
		n.settle()
	})
}

// found records a finding, and checks that no honest member is named (invariant A2).
func (n *node) found(f *audit.Finding) {
	n.c.trace("%s reports %s: %s", n.m.id, f.Verdict, f.Text)

	if a := n.c.cfg.attack; a != nil && a.began != 0 {
		if n.m.id != attackerID {
			a.outcome.Add(f, attackerID, n.c.net.Now()-a.began)
		}
		return
	}

	// A member whose disk was rolled back really does contradict its earlier process.
	isTrue := f.Verdict == audit.TwoProcesses && n.c.member(f.Member).rollback != nil
	if isTrue {
		n.c.report.Suspicions[string(f.Verdict)]++
		return
	}
	n.c.fail(checkA2, "%s names an honest member (%s): %s", n.m.id, f.Verdict, f.Text)
}

// An attackRun is the state of a run with a Byzantine member.
type attackRun struct {
	attack  *byzantine.Attack
	began   time.Duration // zero until the attack begins
	outcome byzantine.Outcome
}

// excuses reports whether a failure of check is ignored. Raft guarantees nothing once the attack
// has begun, so the only check that still applies is that no honest member is accused (A2).
func (a *attackRun) excuses(check string) bool { return a != nil && a.began != 0 && check != checkA2 }

// Attack simulates a cluster in which one member performs the given attack while clients write, and
// returns what the honest members detected. The cluster must have at least three members, and the attack
// must not need etcd.
func Attack(attack *byzantine.Attack, members int, strict bool, seed uint64) (*byzantine.Outcome, error) {
	cfg := Config{Seed: seed, Members: members, Options: engine.Defaults()}
	cfg.Strict = strict
	return runAttack(attack, cfg, nil)
}

// withholdingTime is the further time for which the auditors wait for a statement that was announced.
const withholdingTime = 8 * time.Second

// runAttack implements Attack. If then is not nil, it is called after the observation period.
func runAttack(attack *byzantine.Attack, cfg Config, then func(*cluster)) (*byzantine.Outcome, error) {
	defer seedEntropy(stream(cfg.Seed, streamRaft))()
	c, err := prepareAttack(attack, cfg)
	if err != nil {
		return nil, err
	}

	c.beginAttack()
	c.guarded(func() {
		c.takeStep(attack.Step)
		c.net.Advance(attackTime)
		if attack.Want == audit.Missing {
			c.net.Advance(withholdingTime)
		}
	})

	if then != nil {
		then(c)
	}
	return &c.cfg.attack.outcome, nil
}

// prepareAttack returns a cluster whose clients are working, and which has the leader that the attack needs.
func prepareAttack(attack *byzantine.Attack, cfg Config) (*cluster, error) {
	cfg.attack = &attackRun{attack: attack, outcome: byzantine.Outcome{Honest: cfg.Members - 1}}

	c, err := newCluster(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Members < 3 || attack.NeedsEtcd {
		return nil, errors.New("simulate: an attack requires at least 3 members, and must not need etcd")
	}

	c.clients.start()
	c.net.Advance(faultFree)

	leader := c.member(attackerID)
	if attack.AsFollower {
		leader = c.member(witnessID)
	}
	c.transferTo(leader)
	c.net.Advance(time.Second)
	if !leader.node.leads || c.report.Failed() {
		return nil, fmt.Errorf(
			"simulate: seed %d: cluster is not ready for the attack (member %s leads: %v, failures: %v)",
			cfg.Seed, leader.id, leader.node.leads, c.report.Failures)
	}
	return c, nil
}

// beginAttack ends the attacker's honest behavior.
func (c *cluster) beginAttack() {
	c.cfg.attack.began = c.net.Now()
	n := c.member(attackerID).node
	n.attacker.Begin()
	n.runAttacker()
}

// transferTo asks the leader to make m its successor.
func (c *cluster) transferTo(m *member) {
	if leader := c.leader(); leader != nil {
		leader.node.requestTransfer(m, true)
	}
}

// takeStep performs the part of an attack that follows the first write.
func (c *cluster) takeStep(step byzantine.Step) {
	attacker := c.member(attackerID)
	switch step {
	case byzantine.HandOver:
		c.net.Advance(stepDelay)
		c.transferTo(c.member(witnessID))
		c.net.Advance(stepDelay)
		c.transferTo(attacker)
	case byzantine.Restart:
		c.net.Advance(stepDelay)
		attacker.kill()
		attacker.start()
	}
}

func (n *node) runAttacker() {
	n.sim.After(byzantine.SendInterval, n.runAttacker)
	n.send(nil)
	n.settle()
}

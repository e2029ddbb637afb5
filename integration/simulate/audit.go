package simulate

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/core/election"
)

const (
	checkA2 = "A2"
	// auditTime is the simulated duration of one auditor step.
	auditTime = 200 * time.Microsecond
	// attackTime is how long an attack is observed.
	attackTime = 4 * time.Second
	// attackerID is the ID of the Byzantine member.
	attackerID = 2
)

// newAuditor creates the signing key and the auditor of a process. The simulator has no
// certificates, so a key is trusted if it is received directly from its owner.
func (n *node) newAuditor() {
	if !n.c.cfg.Audit {
		return
	}
	random := entropy{stream(n.c.cfg.Seed, streamKeys+uint64(n.m.id)<<20+n.inc)}
	newSigner := func(id fabric.MemberID) *audit.Signer {
		var seed [32]byte
		_, _ = random.Read(seed[:]) // never fails
		s, err := audit.NewSigner(audit.Owner{Member: id, Incarnation: n.inc}, seed, nil)
		n.must(err)
		return s
	}
	cfg := audit.Config{Signer: newSigner(n.m.id)}
	if h := n.c.cfg.hooks.auditor; h != nil {
		h(n, &cfg)
	}
	n.auditor = audit.New(cfg).Step
	if a := n.c.cfg.attack; a != nil && n.m.id == attackerID {
		n.attacker = byzantine.New(a.attack, attackerID, otherRegister)
		n.attacker.SetSigner(cfg.Signer, newSigner)
		n.auditor = n.attacker.Step
	}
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
		for i := range out.Findings {
			n.found(&out.Findings[i])
		}
		n.eng.Audited(n.instant(), &out)
		n.settle()
	})
}

// found records an auditor's finding and checks that no honest member is ever declared Byzantine
// (invariant A2).
func (n *node) found(f *audit.Finding) {
	n.c.trace("the auditor of %s reports %s: %s", n.m.id, f.Verdict, f.Text)
	a := n.c.cfg.attack
	lies := a != nil && a.began != 0 && f.Member == attackerID
	if a != nil {
		a.outcome.Add(f.Verdict, lies, n.c.net.Now()-a.began)
	}
	if slices.Contains(audit.Suspicions, f.Verdict) {
		n.c.report.Suspicions[string(f.Verdict)]++
	} else if !lies {
		n.c.fail(checkA2, "%s accuses an honest member: %s", n.m.id, f.Text)
	}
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

// Attack simulates a cluster whose leader performs the given attack while clients write, and
// returns what the honest members detected. The cluster must have at least three members.
func Attack(attack *byzantine.Attack, members int, seed uint64) (*byzantine.Outcome, error) {
	return runAttack(attack, Config{Seed: seed, Members: members}, nil)
}

// runAttack implements Attack. If then is not nil, it is called after the observation period.
func runAttack(attack *byzantine.Attack, cfg Config, then func(*cluster)) (*byzantine.Outcome, error) {
	defer seedEntropy(stream(cfg.Seed, streamRaft))()
	a := &attackRun{attack: attack, outcome: byzantine.Outcome{Honest: cfg.Members - 1}}
	cfg.Elections, cfg.Relays, cfg.Audit, cfg.attack = election.On, true, true, a
	c, err := newCluster(cfg)
	if err != nil || cfg.Members < 3 {
		return nil, cmp.Or(err, errors.New("simulate: an attack requires at least 3 members"))
	}
	c.clients.start()
	c.net.Advance(faultFree)
	n := c.member(attackerID).node
	n.rawNode().TransferLeader(attackerID)
	n.settle()
	if c.net.Advance(time.Second); !n.leads || c.report.Failed() {
		return nil, fmt.Errorf("simulate: seed %d: cluster is not ready for the attack (attacker is leader: %v, failures: %v)", cfg.Seed, n.leads, c.report.Failures)
	}
	a.began = c.net.Now()
	n.attacker.Begin()
	n.runAttacker()
	c.guarded(func() { c.net.Advance(attackTime) })
	if then != nil {
		then(c)
	}
	return &a.outcome, nil
}

func (n *node) runAttacker() {
	n.sim.After(byzantine.SendInterval, n.runAttacker)
	n.send(nil)
	n.settle()
}

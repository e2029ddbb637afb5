package attack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

// Config describes the cluster under attack.
type Config struct {
	// Members is the cluster size including the attacker, from 3 to 7.
	Members int
	// Byzantine is the path of etcd-dv built with the tag byzantine. If it is empty, attacks are
	// only simulated. DV and Stock are the paths of etcd-dv and stock etcd for the honest members.
	// If Stock is empty, stock etcd is not tested.
	Byzantine, DV, Stock string
	// Strict runs the honest members with --dv-audit=strict.
	Strict bool
	// Keep, if not empty, is a directory in which the evidence of each attack is saved, along with
	// the files needed to verify it.
	Keep string
}

// A Result is the outcome of an attack.
type Result struct {
	Attack  *byzantine.Attack `json:"attack"`
	Members int               `json:"members"`
	Strict  bool              `json:"strict"`
	// Simulated is nil if the attack needs etcd.
	Simulated *byzantine.Outcome `json:"simulated,omitempty"`
	// DV and Stock are the outcomes in real etcd-dv and stock etcd clusters, or nil if those were
	// not run. Stock etcd is skipped for attacks that only falsify etcd-dv's signed audit
	// statements, which stock etcd does not have.
	DV    *Trial `json:"dv,omitempty"`
	Stock *Trial `json:"stock,omitempty"`
}

// A Trial is the outcome of an attack on real processes.
type Trial struct {
	byzantine.Outcome
	// Harm describes the observed damage to the cluster. It is empty if there was none.
	Harm string `json:"harm,omitempty"`
	// Changed is true if the harm includes what an honest member stores, serves or knows of a peer.
	Changed bool `json:"changed,omitempty"`
	// Barred is true if the attacker could not become the leader.
	Barred bool `json:"barred,omitempty"`
	// Crash is the reason why an honest member exited, or empty if none did. An exited member is
	// not counted in Outcome.
	Crash string `json:"crash,omitempty"`
	// Replaced is true if all honest members follow a leader other than the attacker at the end.
	Replaced bool `json:"replaced"`
}

// Validate returns an error if the size of the cluster is invalid.
func (c Config) Validate() error {
	if c.Members < 3 || c.Members > 7 {
		return fmt.Errorf("invalid number of members %d: must be 3 to 7", c.Members)
	}
	return nil
}

// Run performs one attack. Use Result.Check to verify the outcome.
func Run(ctx context.Context, cfg Config, a *byzantine.Attack) (r Result, err error) {
	if err := cfg.Validate(); err != nil {
		return r, err
	}
	r = Result{Attack: a, Members: cfg.Members, Strict: cfg.Strict}
	if !a.NeedsEtcd {
		r.Simulated, err = simulate.Attack(a, cfg.Members, cfg.Strict, 2)
	}
	if err != nil || cfg.Byzantine == "" {
		return r, err
	}

	if r.DV, err = try(ctx, cfg, a, false); err != nil {
		return r, fmt.Errorf("run attack %s against etcd-dv: %w", a.Name, err)
	}
	if cfg.Stock != "" && a.AppliesToStock() {
		if r.Stock, err = try(ctx, cfg, a, true); err != nil {
			return r, fmt.Errorf("run attack %s against stock etcd: %w", a.Name, err)
		}
	}
	return r, nil
}

// Check returns an error unless the honest members reached the verdict about the attacker that is
// expected for this attack, and an attack that must be prevented did no harm.
func (r *Result) Check() error {
	want, prevented := r.Attack.Expectation(r.Strict)

	var errs []error
	fail := func(where, format string, args ...any) {
		errs = append(errs, fmt.Errorf("attack %s with %d members (%s): %s",
			r.Attack.Name, r.Members, where, fmt.Sprintf(format, args...)))
	}
	if r.Simulated != nil && !r.Simulated.Is(want) {
		fail("simulated", "got %v, want the verdict %q", r.Simulated, want)
	}
	if r.DV != nil && !r.DV.Is(want) {
		fail("real processes", "got %v, want the verdict %q", &r.DV.Outcome, want)
	}
	if r.DV != nil && prevented && (r.DV.Changed || r.DV.Crash != "") {
		fail("real processes", "it was not prevented: %s", r.DV.harm())
	}

	// Any two majorities of an even number of voters share two members, so one Byzantine member cannot
	// hide a write.
	isOutvoted := r.Attack.Step == byzantine.ReadWhileBehind && r.Members%2 == 0
	mustHarm := r.Attack.Harms && !prevented && !isOutvoted
	if r.DV != nil && mustHarm && !r.DV.Changed && r.DV.Crash == "" {
		fail("real processes", "it did no harm, although it is documented to")
	}
	return errors.Join(errs...)
}

// Header is the header of the Markdown table whose rows Result.Write prints.
const Header = `| attack | the attacker… | members | simulated | real processes | harm with etcd-dv | harm with stock etcd, which names nobody |
| --- | --- | --- | --- | --- | --- | --- |
`

// Write prints r as one row of the table.
func (r *Result) Write(w io.Writer) {
	simulated := "–"
	if r.Simulated != nil {
		simulated = r.Simulated.String()
	}

	found := "–"
	switch {
	case r.DV == nil:
	case r.DV.Barred:
		found = "it cannot become the leader"
	default:
		found = r.DV.Outcome.String()
	}

	fmt.Fprintf(w, "| %s | %s | %d | %s | %s | %s | %s |\n",
		r.Attack.Name, r.Attack.About, r.Members, simulated, found, r.DV.harm(), r.Stock.harm())
}

func (t *Trial) harm() string {
	if t == nil {
		return "–"
	}

	var harms []string
	if t.Harm != "" {
		harms = append(harms, t.Harm)
	}
	if t.Crash != "" {
		harms = append(harms, "an honest member has crashed ("+t.Crash+")")
	}
	if len(harms) == 0 {
		harms = append(harms, "none seen")
	}
	if t.Replaced {
		harms = append(harms, "another member leads")
	}
	return strings.Join(harms, "; ")
}

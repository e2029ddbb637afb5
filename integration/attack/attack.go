package attack

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/audit/byzantine"
)

// Config says what is attacked.
type Config struct {
	// Members counts the liar too: 3 to 7.
	Members int
	// Liar, DV and Stock are programs: etcd-dv with the build tag byzantine, and what the honest members run. Without Liar attacks
	// are only simulated; without Stock that is left out.
	Liar, DV, Stock string
	// Hold: the honest members have --dv-exposed=quarantine.
	Hold bool
	// Keep is a folder that gets evidence, with what it takes to verify it, in a folder for each attack. Default none.
	Keep string
}

// A Result is what came of an attack.
type Result struct {
	Attack    *byzantine.Attack  `json:"attack"`
	Members   int                `json:"members"`
	Simulated *byzantine.Outcome `json:"simulated"`
	// DV and Stock are nil if they were not run. Stock etcd knows no claims, and is left out where only those are false.
	DV    *Trial `json:"dv,omitempty"`
	Stock *Trial `json:"stock,omitempty"`
}

// A Trial is an attack on real processes.
type Trial struct {
	byzantine.Outcome
	// Harm is what clients can see of the lie, "" if nothing.
	Harm string `json:"harm,omitempty"`
	// Crash is why an honest member has ended, "" if none has. It does not count in the Outcome then.
	Crash string `json:"crash,omitempty"`
	// Replaced: all honest members follow another leader in the end.
	Replaced bool `json:"replaced"`
}

// Run makes one attack. Whether its result is what it should be, Check says.
func Run(ctx context.Context, cfg Config, a *byzantine.Attack) (r Result, err error) {
	if cfg.Members < 3 || cfg.Members > 7 {
		return r, fmt.Errorf("%d members: use 3 to 7", cfg.Members)
	}
	r = Result{Attack: a, Members: cfg.Members}
	if r.Simulated, err = simulate.Attack(a, cfg.Members, 2); err != nil || cfg.Liar == "" {
		return r, err
	}
	if r.DV, err = try(ctx, cfg, a, false); err != nil {
		return r, fmt.Errorf("%s, etcd-dv: %w", a.Name, err)
	}
	if cfg.Stock != "" && a.AltersRaftMessages() {
		if r.Stock, err = try(ctx, cfg, a, true); err != nil {
			return r, fmt.Errorf("%s, stock etcd: %w", a.Name, err)
		}
	}
	return r, nil
}

// Check returns an error unless the honest members found what they should.
func (r *Result) Check() error {
	check := func(where string, o *byzantine.Outcome) error {
		if o.Is(r.Attack.Want) {
			return nil
		}
		return fmt.Errorf("%s, %d members, %s: %v; want the verdict %q", r.Attack.Name, r.Members, where, o, r.Attack.Want)
	}
	err := check("simulated", r.Simulated)
	if r.DV != nil {
		err = errors.Join(err, check("real processes", &r.DV.Outcome))
	}
	return err
}

// Header begins the Markdown table that Result.Write adds a line to.
const Header = `| attack | the leader… | members | simulated | real processes | harm with etcd-dv | harm with stock etcd, which names nobody |
| --- | --- | --- | --- | --- | --- | --- |
`

// Write prints a line of the table.
func (r *Result) Write(w io.Writer) {
	found := "–"
	if r.DV != nil {
		found = r.DV.Outcome.String()
	}
	fmt.Fprintf(w, "| %s | %s | %d | %v | %s | %s | %s |\n", r.Attack.Name, r.Attack.About, r.Members, r.Simulated, found, r.DV.harm(), r.Stock.harm())
}

func (t *Trial) harm() string {
	if t == nil {
		return "–"
	}
	harm := t.Harm
	if harm == "" {
		harm = "none seen"
	}
	if t.Crash != "" {
		harm += "; an honest member has crashed (" + t.Crash + ")"
	}
	if t.Replaced {
		harm += "; another member leads"
	}
	return harm
}

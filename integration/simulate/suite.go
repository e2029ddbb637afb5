package simulate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/raftdv/dv/integration/rig/journal"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

// Suite runs many seeds, each on clusters of several sizes.
type Suite struct {
	// First is the first seed. Seeds is the number of seeds, and defaults to 1.
	First uint64
	Seeds int
	// Members lists the cluster sizes. The default is 3.
	Members []int
	// Results, if not empty, names a file to which each report is appended as one line of JSON.
	// Runs that are already in the file are skipped.
	Results string
	// Version is recorded in Results. A file from a different version or binary cannot be resumed.
	Version string
	// Config is the template for each run. Its Seed and Members are overwritten.
	Config Config
	// Done, if not nil, is called with each report. old is true if the report was read from
	// Results.
	Done func(r *Report, old bool)
}

// Validate returns an error that lists all invalid fields of s.
func (s *Suite) Validate() error {
	var errs []error
	if s.Seeds < 0 {
		errs = append(errs, fmt.Errorf("simulate: Seeds is %d, want 0 (default: 1) or more", s.Seeds))
	}
	for _, n := range s.Members {
		if n < 1 || n > maxMembers {
			errs = append(errs, fmt.Errorf("simulate: Members holds %d, want 1 to %d", n, maxMembers))
		}
	}
	return errors.Join(append(errs, s.Config.Validate())...)
}

// header is the first line of a results file.
type header struct {
	Version string `json:"version"`
	Binary  string `json:"binary"` // the fingerprint of the program
	Flags   string `json:"flags"`
}

// String describes the settings of the runs.
func (h header) String() string { return h.Flags }

type runKey struct {
	members int
	seed    uint64
}

// Run performs the runs that are not yet in the results file, finishing all cluster sizes of one
// seed before the next seed. If ctx is canceled, Run returns the partial summary and the context's
// error.
func (s *Suite) Run(ctx context.Context) (*Summary, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}

	sum := newSummary()
	file, done, err := s.open()
	if err != nil {
		return nil, err
	}
	defer file.Close()

	members := s.Members
	if len(members) == 0 {
		members = []int{3}
	}

	for i := range max(1, s.Seeds) {
		for _, n := range members {
			if err := ctx.Err(); err != nil {
				return sum, err
			}

			key := runKey{members: n, seed: s.First + uint64(i)}
			r, old := done[key]
			if !old {
				cfg := s.Config
				cfg.Seed = key.seed
				cfg.Members = key.members
				r, err = Run(cfg)
				if err != nil {
					return sum, err
				}
				if err := file.Add(r); err != nil {
					return sum, err
				}
			}

			sum.add(r)
			if s.Done != nil {
				s.Done(r, old)
			}
		}
	}
	return sum, nil
}

// open opens the results file and returns the reports that it already contains.
func (s *Suite) open() (*journal.Journal, map[runKey]*Report, error) {
	if s.Results == "" {
		return nil, nil, nil
	}

	binary, err := fingerprint.Self()
	if err != nil {
		return nil, nil, fmt.Errorf("simulate: %w", err)
	}
	h := header{Version: s.Version, Binary: binary, Flags: s.Config.flags()}

	done := map[runKey]*Report{}
	remember := func(r *Report) { done[runKey{members: r.Members, seed: r.Seed}] = r }
	j, err := journal.Open(s.Results, h, readHeader(h.check), readReport(remember))
	if err != nil {
		return nil, nil, fmt.Errorf("simulate: %w", err)
	}
	return j, done, nil
}

func readHeader(take func(header) error) func([]byte) error {
	return func(line []byte) error {
		var h header
		if err := json.Unmarshal(line, &h); err != nil {
			return err
		}
		return take(h)
	}
}

func readReport(take func(*Report)) func([]byte) error {
	return func(line []byte) error {
		r := &Report{}
		if err := json.Unmarshal(line, r); err != nil {
			return err
		}
		take(r)
		return nil
	}
}

// Summarize aggregates a results file without running anything. about describes the version and
// settings of its runs.
func Summarize(results string) (sum *Summary, about string, err error) {
	file, err := os.Open(results)
	if err != nil {
		return nil, "", err
	}
	defer file.Close()

	sum = newSummary()
	describe := func(h header) error {
		about = fmt.Sprintf("version %s, %v", h.Version, h)
		return nil
	}
	_, err = journal.Read(file, readHeader(describe), readReport(sum.add))
	if err != nil {
		return nil, "", fmt.Errorf("simulate: results in %s: %w", results, err)
	}
	return sum, about, nil
}

// check returns an error unless a run with the header h can resume a file with the recorded header.
func (h header) check(recorded header) error {
	const remedy = "use another file or delete it"

	switch {
	case recorded.Version != h.Version:
		return fmt.Errorf("the results are from version %q, this is %q: %s", recorded.Version, h.Version, remedy)
	case recorded.Binary != h.Binary:
		return fmt.Errorf("the results are from another build of this program: %s", remedy)
	case recorded != h:
		return fmt.Errorf("the results are from runs with %v, this run has %v: %s", recorded, h, remedy)
	}
	return nil
}

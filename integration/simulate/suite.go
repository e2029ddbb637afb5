package simulate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/raftdv/dv/integration/journal"
)

// Suite runs many seeds, each on clusters of several sizes.
type Suite struct {
	// First is the first seed, Seeds how many there are. Default 1.
	First uint64
	Seeds int
	// Members are the sizes of the clusters. Default 3.
	Members []int
	// Results is a file to which each report is added, one JSON object a line;
	// seeds that are in it are not run again. Empty: none.
	Results string
	// Version is written into Results; a file of another version is not
	// continued.
	Version string
	// Config of each run; its Seed and Members are replaced.
	Config Config
	// Done is told of each report, old says that it is from Results. Nil: nobody.
	Done func(r *Report, old bool)
}

// Validate lists everything that is wrong with s.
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
	Version   string `json:"version"`
	Elections string `json:"elections"`
	Failovers int    `json:"failovers"`
	Relays    bool   `json:"relays,omitempty"`
	Ordered   bool   `json:"ordered,omitempty"`
	Disks     int    `json:"disks,omitempty"`
	// OneRoundTrip, Claims, Leases and Retries are Config's.
	OneRoundTrip bool `json:"one_round_trip,omitempty"`
	Claims       bool `json:"claims,omitempty"`
	Leases       bool `json:"leases,omitempty"`
	Retries      bool `json:"retries,omitempty"`
}

// String says what is particular about the runs.
func (h header) String() string {
	s := fmt.Sprintf("elections %s, %d failovers, relays %v", h.Elections, h.Failovers, h.Relays)
	if h.Ordered {
		s += ", ordered delivery"
	}
	if h.Disks > 0 {
		s += fmt.Sprintf(", %d disks", h.Disks)
	}
	if h.OneRoundTrip {
		s += ", one round trip"
	}
	if h.Claims {
		s += ", claims"
	}
	if h.Leases {
		s += ", leases"
	}
	if h.Retries {
		s += ", retries"
	}
	return s
}

func (s *Suite) header() header {
	return header{s.Version, s.Config.Elections.String(), s.Config.Failovers, s.Config.Relays, s.Config.Ordered, s.Config.Disks, s.Config.OneRoundTrip, s.Config.Claims, s.Config.Leases, s.Config.Retries}
}

type runKey struct {
	members int
	seed    uint64
}

// Run runs what is not in the results file yet, all sizes of one seed before
// the next seed. It ends early when ctx does, with its error.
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
			key := runKey{n, s.First + uint64(i)}
			r, old := done[key]
			if !old {
				cfg := s.Config
				cfg.Seed, cfg.Members = key.seed, key.members
				if r, err = Run(cfg); err != nil {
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

// open reads the results so far.
func (s *Suite) open() (*journal.Journal, map[runKey]*Report, error) {
	if s.Results == "" {
		return nil, nil, nil
	}
	done := map[runKey]*Report{}
	j, err := journal.Open(s.Results, s.header(), readHeader(s.checkHeader), readReport(func(r *Report) { done[runKey{r.Members, r.Seed}] = r }))
	if err != nil {
		return nil, nil, fmt.Errorf("simulate: %w", err)
	}
	return j, done, nil
}

func readHeader(take func(header) error) func([]byte) error {
	return func(line []byte) error {
		h := header{Elections: "off"} // files of before there was anything else do not say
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

// Summarize adds up a file of results and runs nothing; about says what runs they
// are of.
func Summarize(results string) (sum *Summary, about string, err error) {
	file, err := os.Open(results)
	if err != nil {
		return nil, "", err
	}
	defer file.Close()
	sum = newSummary()
	_, err = journal.Read(file, readHeader(func(h header) error {
		about = fmt.Sprintf("version %s, %v", h.Version, h)
		return nil
	}), readReport(sum.add))
	if err != nil {
		return nil, "", fmt.Errorf("simulate: results in %s: %w", results, err)
	}
	return sum, about, nil
}

func (s *Suite) checkHeader(h header) error {
	if h.Version != s.Version {
		return fmt.Errorf("they are of version %q, this is %q: name another file or delete it", h.Version, s.Version)
	}
	if want := s.header(); h != want {
		return fmt.Errorf("they are of runs with %v, this has %v: name another file or delete it", h, want)
	}
	return nil
}

package storm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

// Metadata files in a run's directory.
const (
	specFile = "spec.yaml"
	runFile  = "run.json"
)

// Meta describes the experiment run whose results a directory holds.
type Meta struct {
	// Spec is the file name of the specification, and Trials its total number of simulations.
	Spec   string `json:"spec"`
	Trials uint64 `json:"trials"`
	// Shard is the part of the experiment whose results the directory holds.
	Shard Shard `json:"shard"`
	// CPU is the CPU model name. A merged run lists the models of all machines.
	CPU string `json:"cpu,omitempty"`
	// Lab is the fingerprint of the program that ran the trials. It is empty if the shards of a merged run
	// differ in it. Servers is the fingerprint of the servers of the real trials, if there are any.
	Lab     string `json:"lab,omitempty"`
	Servers string `json:"servers,omitempty"`

	measure.Origin
}

// Create creates the directory for a run. The paths of the servers must be given if the run is to have real
// trials. If the directory already holds a run, Create returns an error unless that run has the same
// specification, shard and binaries.
func (s *Spec) Create(dir string, h Shard, servers ...string) error {
	if h == (Shard{}) {
		h = Shard{1, 1}
	}
	lab, err := fingerprint.Self()
	if err != nil {
		return err
	}

	meta := Meta{Shard: h, CPU: cpuModel(), Lab: lab, Origin: measure.Here()}
	if err := s.create(dir, meta); err != nil {
		return err
	}

	recorded, err := ReadMeta(dir)
	if err != nil {
		return err
	}
	if recorded.Lab != lab {
		return fmt.Errorf("%s holds results of another build of raftdv-lab: %s", dir, startAfresh)
	}
	if len(servers) == 0 {
		return nil
	}
	return recordServers(dir, recorded, servers)
}

// startAfresh is the remedy for a directory whose run cannot be resumed.
const startAfresh = "remove it, or use a different directory with --dir"

// recordServers adds the servers to the metadata of the run in dir. It fails if the run has used others.
func recordServers(dir string, meta Meta, servers []string) error {
	sum, err := fingerprint.Files(servers...)
	if err != nil {
		return err
	}
	if meta.Servers != "" && meta.Servers != sum {
		return fmt.Errorf("%s holds results of another build of %s: %s",
			dir, strings.Join(servers, " or "), startAfresh)
	}

	meta.Servers = sum
	return writeMeta(dir, meta)
}

// create writes the specification and the metadata to dir, unless it has them. It fails if dir holds a run
// of another specification, shard or version.
func (s *Spec) create(dir string, meta Meta) error {
	meta.Spec = filepath.Base(s.File)
	meta.Trials = s.Trials()

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	before, err := ReadMeta(dir)
	if err == nil {
		text, err := os.ReadFile(filepath.Join(dir, specFile))
		switch {
		case err != nil:
			return err
		case string(text) != string(s.Text):
			return fmt.Errorf("%s holds results of another specification: %s", dir, startAfresh)
		case before.Shard != meta.Shard:
			return fmt.Errorf("%s already holds the results of shard %d/%d: use a different directory", dir, before.Shard.I, before.Shard.N)
		case before.Version != meta.Version:
			return fmt.Errorf("%s holds results of version %s, this is %s: %s",
				dir, before.Version, meta.Version, startAfresh)
		}
		return nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, specFile), s.Text, 0o644); err != nil {
		return err
	}
	return writeMeta(dir, meta)
}

func writeMeta(dir string, meta Meta) error {
	b, err := json.MarshalIndent(meta, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, runFile), append(b, '\n'), 0o644)
}

// cpuModel returns the CPU model name, or "" if it is unknown.
func cpuModel() string {
	text, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(line, ":"); strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// ReadMeta reads the metadata of the run in dir.
func ReadMeta(dir string) (m Meta, err error) {
	b, err := os.ReadFile(filepath.Join(dir, runFile))
	if err == nil {
		if err = json.Unmarshal(b, &m); err != nil {
			err = fmt.Errorf("%s: %w", filepath.Join(dir, runFile), err)
		}
	}
	return m, err
}

// Load reads the specification and metadata of the run in dir.
func Load(dir string) (*Spec, Meta, error) {
	m, err := ReadMeta(dir)
	if err != nil {
		return nil, m, fmt.Errorf("%s does not contain experiment results: %w", dir, err)
	}
	text, err := os.ReadFile(filepath.Join(dir, specFile))
	if err != nil {
		return nil, m, err
	}
	s, err := Parse(filepath.Join(dir, specFile), text)
	return s, m, err
}

// MergeAll merges the shards in the directories parts into one run in dir. The shards must have the
// same specification and version. The merged run records the machines of all shards.
func MergeAll(dir string, parts []string) (*Spec, error) {
	if len(parts) == 0 {
		return nil, errNoParts
	}
	s, m, err := Load(parts[0])
	if err != nil {
		return nil, err
	}
	machines, cpus := []string{m.Machine}, []string{m.CPU}
	for _, part := range parts[1:] {
		o, n, err := Load(part)
		if err == nil && (string(o.Text) != string(s.Text) || n.Version != m.Version) {
			err = fmt.Errorf("cannot merge %s and %s: they differ in specification or version", parts[0], part)
		}
		if err != nil {
			return nil, err
		}
		if n.Lab != m.Lab {
			m.Lab = "" // The shards still merge, but no binary can add trials to them.
		}
		if !slices.Contains(machines, n.Machine) {
			machines = append(machines, n.Machine)
		}
		if !slices.Contains(cpus, n.CPU) {
			cpus = append(cpus, n.CPU)
		}
	}
	m.Machine = strings.Join(machines, "; ")
	merged := Meta{Shard: Shard{1, 1}, CPU: strings.Join(cpus, "; "), Lab: m.Lab, Origin: m.Origin}
	if err := s.create(dir, merged); err != nil {
		return nil, err
	}
	return s, s.Merge(dir, parts)
}

// SpecPath returns the path of the specification in a run's directory.
func SpecPath(dir string) string { return filepath.Join(dir, specFile) }

package storm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/yamlfile"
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
	// Scenario, unless it is empty, is the SHA-256 checksum of the text with which the trials have run.
	Scenario string `json:"scenario,omitempty"`
	// Shard is the part of the experiment whose results the directory holds.
	Shard Shard `json:"shard"`
	// CPU is the CPU model name. A merged run lists the models of all machines.
	CPU string `json:"cpu,omitempty"`
	// Lab is the fingerprint of the program that ran the trials. It is empty if the shards of a merged run
	// differ in it. Servers is the fingerprint of the servers of the real trials, if there are any.
	Lab     string `json:"lab,omitempty"`
	Servers string `json:"servers,omitempty"`
	// Stock and DV are the paths of those servers.
	Stock string `json:"stock,omitempty"`
	DV    string `json:"dv,omitempty"`

	measure.Origin
}

// Create creates the directory for a run. If it already holds one, Create returns an error unless that run has the
// same specification, shard and build.
func (s *Spec) Create(dir string, h Shard) error {
	lab, err := fingerprint.Self()
	if err != nil {
		return err
	}
	return s.create(dir, Meta{Shard: cmp.Or(h, Shard{1, 1}), CPU: cpuModel(), Lab: lab, Origin: measure.Here()})
}

// startAfresh is the remedy for a directory whose run cannot be resumed.
const startAfresh = "remove it, or use a different directory with --dir"

// UseServers records the servers for the real trials of the run in dir. It fails if the run has used others.
func UseServers(dir, stock, dv string) error {
	meta, err := ReadMeta(dir)
	if err != nil {
		return err
	}
	sum, err := fingerprint.Files(stock, dv)
	if err != nil {
		return err
	}
	if meta.Servers != "" && meta.Servers != sum {
		return fmt.Errorf("%s holds results of another build of %s or %s: %s", dir, stock, dv, startAfresh)
	}

	var stockErr, dvErr error
	meta.Servers = sum
	meta.Stock, stockErr = filepath.Abs(stock)
	meta.DV, dvErr = filepath.Abs(dv)
	return errors.Join(stockErr, dvErr, writeMeta(dir, meta))
}

func checksum(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }

// create writes the specification and the metadata to dir, unless it has them. It fails if dir holds other results.
func (s *Spec) create(dir string, meta Meta) error {
	meta.Spec = filepath.Base(s.File)
	meta.Trials = s.Trials()
	meta.Scenario = checksum(s.Text)

	if _, err := ReadMeta(dir); !errors.Is(err, fs.ErrNotExist) {
		recorded, before, err := Load(dir)
		switch {
		case err != nil:
			return err
		case !bytes.Equal(recorded.Text, s.Text):
			return fmt.Errorf("%s holds results of another specification: %s", dir, startAfresh)
		case before.Shard != meta.Shard:
			return fmt.Errorf("%s already holds the results of shard %d/%d: use a different directory",
				dir, before.Shard.I, before.Shard.N)
		case before.Lab != meta.Lab || before.Version != meta.Version:
			return fmt.Errorf("%s holds results of another build of raftdv-lab: %s", dir, startAfresh)
		}
		return nil
	}

	for side := range sides {
		if _, err := os.Stat(side.results(dir)); err == nil {
			return fmt.Errorf("%s holds results of unknown origin, because it lacks %s: %s", dir, runFile, startAfresh)
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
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
	b, err := yamlfile.Read(filepath.Join(dir, runFile))
	if err == nil {
		if err = json.Unmarshal(b, &m); err != nil {
			err = fmt.Errorf("%s: %w", filepath.Join(dir, runFile), err)
		}
	}
	return m, err
}

// Load reads the specification and metadata of the run in dir. It fails if the specification has been edited.
func Load(dir string) (*Spec, Meta, error) {
	m, err := ReadMeta(dir)
	if err != nil {
		return nil, m, fmt.Errorf("%s does not contain experiment results: %w", dir, err)
	}

	path := filepath.Join(dir, specFile)
	text, err := yamlfile.Read(path)
	if err != nil {
		return nil, m, err
	}
	if m.Scenario != "" && m.Scenario != checksum(text) {
		return nil, m, fmt.Errorf("%s has been edited since its trials ran: "+
			"undo the edit, or run it in a different directory with --dir", path)
	}

	s, err := Parse(path, text)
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
		machines = appendNew(machines, n.Machine)
		cpus = appendNew(cpus, n.CPU)
	}
	m.Machine = strings.Join(machines, "; ")
	merged := Meta{Shard: Shard{1, 1}, CPU: strings.Join(cpus, "; "), Lab: m.Lab, Origin: m.Origin}
	if err := s.create(dir, merged); err != nil {
		return nil, err
	}
	return s, s.Merge(dir, parts)
}

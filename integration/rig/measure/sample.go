package measure

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"
)

// maxSampleSize bounds a line of a file of samples, in bytes.
const maxSampleSize = 64 << 20

// A Sample holds the measurements of one system in one row of a benchmark. Unlike a [Result], it is compared
// with another system later.
type Sample struct {
	// Name identifies the benchmark and the row.
	Name string `json:"name"`
	// Setting describes the parameters that must be equal in samples that are compared.
	Setting string `json:"setting"`
	// System is the kind of server, and Details describes its version and its routes.
	System  string `json:"system"`
	Details string `json:"details"`

	Metrics      []Metric  `json:"metrics"`
	Measurements []Numbers `json:"measurements"`
	// Origin describes the machine of the clients.
	Origin
}

func (s *Sample) values(m Metric) Values {
	system := System{Pairs: s.Measurements}
	return system.values(m.of())
}

// figure formats a metric, or returns "" if it was not measured.
func (s *Sample) figure(m Metric) string {
	values := s.values(m)
	if len(values) == 0 {
		return ""
	}
	return Format(values.Stat(cmp.Or(m.Stat, "p50")))
}

// WriteSamples prints samples as a table, with a line for each metric.
func WriteSamples(w io.Writer, samples []Sample) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, s := range samples {
		fmt.Fprintf(t, "%s\tmeasurements\t%d\n", s.Name, len(s.Measurements))
		for _, m := range s.Metrics {
			if figure := s.figure(m); figure != "" {
				fmt.Fprintf(t, "\t%s\t%s\n", m.Name, figure)
			}
		}
	}
	return t.Flush()
}

// AppendSamples adds a line of JSON for each sample to a file, which it creates if necessary.
func AppendSamples(path string, samples ...Sample) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}

	for _, s := range samples {
		err = errors.Join(err, json.NewEncoder(file).Encode(s))
	}
	return errors.Join(err, file.Close())
}

// ReadSamples reads a file that AppendSamples has written, and pools the samples that have the same name. A
// sample with another system or setting replaces the earlier ones instead.
func ReadSamples(path string) ([]Sample, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	var samples []Sample
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, maxSampleSize)
	for number := 1; lines.Scan(); number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		var s Sample
		if err := json.Unmarshal(lines.Bytes(), &s); err != nil || len(s.Measurements) == 0 {
			return nil, fmt.Errorf("%s:%d is not a result: use a file that --save has written", path, number)
		}

		earlier := sampleNamed(samples, s.Name)
		switch {
		case earlier == nil:
			samples = append(samples, s)
		case earlier.conditions() == s.conditions():
			earlier.Measurements = append(earlier.Measurements, s.Measurements...)
		default:
			*earlier = s
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return nil, fmt.Errorf("a line of %s exceeds the limit of %d MiB: use a file that --save has written",
			path, maxSampleSize>>20)
	}
	return samples, lines.Err()
}

func (s *Sample) conditions() string { return s.System + " " + s.Details + "; " + s.Setting }

// sampleNamed returns nil if there is no such sample.
func sampleNamed(samples []Sample, name string) *Sample {
	i := slices.IndexFunc(samples, func(s Sample) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	return &samples[i]
}

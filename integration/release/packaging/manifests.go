package packaging

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A manifest is a Kubernetes object or a compose file, reduced to what starts a process.
type manifest struct {
	Spec     podSpec
	Services map[string]struct{ Environment map[string]string }
}

// A podSpec is the spec of a pod, or of an object that has a template of pods or jobs.
type podSpec struct {
	Containers  []ProcessSpec
	Template    *struct{ Spec podSpec }
	JobTemplate *manifest `yaml:"jobTemplate"`
}

// ReadManifest returns the containers in a Kubernetes manifest or a compose file. The map env supplies
// the variables that a compose file refers to. ReadManifest checks no schema.
func ReadManifest(file string, env map[string]string) ([]ProcessSpec, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	var all []ProcessSpec
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var m manifest
		err := decoder.Decode(&m)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, m.containers(env)...)
	}

	if len(all) == 0 {
		return nil, fmt.Errorf("%s defines no container", file)
	}
	for i := range all {
		all[i].File = file
	}
	return all, nil
}

func (m manifest) containers(env map[string]string) []ProcessSpec {
	if m.Spec.JobTemplate != nil {
		return m.Spec.JobTemplate.containers(env)
	}
	if m.Spec.Template != nil {
		return m.Spec.Template.Spec.Containers
	}

	// A reference has the form ${NAME} or ${NAME:?message}.
	lookUp := func(reference string) string {
		name, _, _ := strings.Cut(reference, ":")
		return env[name]
	}

	all := slices.Clone(m.Spec.Containers)
	for name, service := range m.Services {
		s := ProcessSpec{Name: name}
		for variable, value := range service.Environment {
			s.Env = append(s.Env, Var{Name: variable, Value: os.Expand(value, lookUp)})
		}
		all = append(all, s)
	}
	return all
}

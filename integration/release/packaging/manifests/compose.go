package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
)

// dataPath is the data directory, which must outlive the container.
const dataPath = "/var/lib/etcd"

// compose validates a compose file against the schema and with checkService, and returns its
// containers.
func compose(file string) ([]Container, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	project, err := loader.LoadWithContext(context.Background(), types.ConfigDetails{
		WorkingDir:  filepath.Dir(file),
		ConfigFiles: []types.ConfigFile{{Filename: file, Content: text}},
		Environment: types.NewMapping(os.Environ()),
	})
	if err != nil {
		return nil, inFile(file, err)
	}
	var all []Container
	var errs []error
	for _, name := range project.ServiceNames() {
		s := project.Services[name]
		errs = append(errs, checkService(s))
		all = append(all, serviceContainer(file, s))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, inFile(file, err)
	}
	return all, nil
}

// checkService verifies that a service keeps its data in a volume and has a health check. If the
// service publishes the peer port, it must publish it unchanged for both TCP and UDP.
func checkService(s types.ServiceConfig) error {
	var errs []error
	if !slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Target == dataPath && v.Source != "" }) {
		errs = append(errs, fmt.Errorf("service %s: no volume at %s", s.Name, dataPath))
	}
	if s.HealthCheck == nil || len(s.HealthCheck.Test) < 2 || s.HealthCheck.Test[0] != "CMD" {
		errs = append(errs, fmt.Errorf("service %s: no CMD health check (the image has no shell)", s.Name))
	}
	published := map[string]string{}
	for _, p := range s.Ports {
		if p.Target == 2380 {
			published[p.Protocol] = p.Published
		}
	}
	if len(published) > 0 && (published["tcp"] != "2380" || published["udp"] != "2380") {
		errs = append(errs, fmt.Errorf("service %s: the peer port is published as %v: publish 2380 for tcp and udp", s.Name, published))
	}
	return errors.Join(errs...)
}

func serviceContainer(file string, s types.ServiceConfig) Container {
	c := Container{File: file, Name: s.Name, Image: s.Image, Command: append(slices.Clone(s.Entrypoint), s.Command...)}
	for name, value := range s.Environment {
		v := Var{Name: name}
		if value != nil {
			v.Value = *value
		}
		c.Env = append(c.Env, v)
	}
	slices.SortFunc(c.Env, func(a, b Var) int { return strings.Compare(a.Name, b.Name) })
	return c
}

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

// A Container describes a container that a manifest defines.
type Container struct {
	File    string   `json:"file"`
	Name    string   `json:"name"`
	Image   string   `json:"image"`
	Command []string `json:"command"`         // including arguments; empty for the image's default
	Env     []Var    `json:"env"`             // in file order
	Ports   []string `json:"ports,omitempty"` // set only for a Dockerfile
	Dir     string   `json:"dir,omitempty"`   // set only for a Dockerfile
}

// A Var is an environment variable. Field is the Kubernetes field reference that supplies the
// value, if any.
type Var struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Field string `json:"field,omitempty"`
}

func main() {
	if len(os.Args) < 3 {
		fail(errors.New("usage: manifests kubernetes|compose|dockerfile FILE [FILE ...]"))
	}
	read := map[string]func(string) ([]Container, error){"kubernetes": kubernetes, "compose": compose, "dockerfile": dockerfile}[os.Args[1]]
	if read == nil {
		fail(fmt.Errorf("unknown kind %q: use kubernetes, compose or dockerfile", os.Args[1]))
	}
	var all []Container
	var errs []error
	for _, file := range os.Args[2:] {
		containers, err := read(file)
		all, errs = append(all, containers...), append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		fail(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(all); err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

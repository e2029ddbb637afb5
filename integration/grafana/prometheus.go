package main

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// An alert is a rule of Prometheus. Its name is a heading in runbook.md.
type alert struct {
	name, severity string
	// expr has to be true for as long as lasts says.
	expr, lasts string
	// description names who is concerned, by the labels of expr.
	summary, description string
}

// rules returns a rule file.
func (s site) rules(all []alert) ([]byte, error) {
	type rule struct {
		Alert, Expr, For    string
		Labels, Annotations map[string]string
	}
	type group struct {
		Name  string
		Rules []rule
	}
	g := group{Name: "raftdv"}
	for _, a := range all {
		g.Rules = append(g.Rules, rule{a.name, a.expr, a.lasts, map[string]string{"severity": a.severity}, map[string]string{
			"summary":     a.summary,
			"description": fmt.Sprintf(`etcd cluster "{{ $labels.%s }}": %s`, s.clusterLabel, a.description),
			"runbook_url": s.runbookURL + "#" + strings.ToLower(a.name),
		}})
	}
	b := bytes.NewBufferString("# Generated from integration/grafana/alerts.go. Do not edit.\n")
	e := yaml.NewEncoder(b)
	e.SetIndent(2)
	err := errors.Join(e.Encode(map[string][]group{"groups": {g}}), e.Close())
	return b.Bytes(), err
}

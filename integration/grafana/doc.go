// Grafana writes the Grafana dashboards and the Prometheus alert rules in docs/dashboards.
// They are defined in panels.go and alerts.go. A test fails if the files say something else.
//
//	go run -C integration ./grafana
//
// With --cluster-label it writes them for a Prometheus in which another label than job tells clusters apart.
package main

package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

const namespace = "raftdv"

// A family describes a metric whose values are read at scrape time.
type family struct {
	name   string
	help   string
	kind   prometheus.ValueType
	labels []string // in addition to "local"
}

// A catalog lists the families of one subject. It does not change after the package's initialization.
type catalog []*family

func (c *catalog) gauge(name, help string, labels ...string) *family {
	return c.add(&family{name: name, help: help, kind: prometheus.GaugeValue, labels: labels})
}

func (c *catalog) counter(name, help string, labels ...string) *family {
	return c.add(&family{name: name, help: help, kind: prometheus.CounterValue, labels: labels})
}

func (c *catalog) add(f *family) *family {
	*c = append(*c, f)
	return f
}

// memberLabel returns the label that identifies a member. It must be a constant label, because that
// is how a registry tells the collectors of several members apart.
func memberLabel(local string) prometheus.Labels {
	return prometheus.Labels{"local": local}
}

// descriptors holds one member's descriptor for each of some families.
type descriptors map[*family]*prometheus.Desc

func newDescriptors(local string, catalogs ...catalog) descriptors {
	d := descriptors{}
	for _, f := range slices.Concat(catalogs...) {
		d[f] = prometheus.NewDesc(namespace+"_"+f.name, f.help, f.labels, memberLabel(local))
	}
	return d
}

func (d descriptors) describe(ch chan<- *prometheus.Desc) {
	for _, desc := range d {
		ch <- desc
	}
}

// An emitter sends one member's values to a scrape.
type emitter struct {
	ch     chan<- prometheus.Metric
	descs  descriptors
	labels []string // the first label values of every series
}

// with returns an emitter that also fixes the values of the next labels.
func (e emitter) with(labels ...string) emitter {
	e.labels = slices.Concat(e.labels, labels)
	return e
}

func (e emitter) value(f *family, v float64, labels ...string) {
	e.ch <- prometheus.MustNewConstMetric(e.descs[f], f.kind, v, slices.Concat(e.labels, labels)...)
}

func (e emitter) count(f *family, n uint64, labels ...string) {
	e.value(f, float64(n), labels...)
}

func (e emitter) flag(f *family, on bool, labels ...string) {
	if on {
		e.value(f, 1, labels...)
	} else {
		e.value(f, 0, labels...)
	}
}

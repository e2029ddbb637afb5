package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/cog/variants"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	statpanel "github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/statetimeline"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
	"github.com/grafana/grafana-foundation-sdk/go/units"
)

// A board defines a dashboard. Its uid appears in users' links and must not change.
type board struct {
	uid, title, description string
	// byMember adds a dashboard variable for selecting members.
	byMember bool
	rows     []row
}

type row struct {
	title  string
	panels []panel
}

type panel struct {
	// In the description, RUNBOOK expands to the URL of the runbook.
	title, description string
	kind               kind
	width              uint32 // in 24ths of the dashboard's width
	queries            []query
	// unit is the unit of the values in a time series panel.
	unit string
	// states maps the values 0, 1, … of a stat or timeline panel to labels and colors.
	states []state
	// alarm is the color of a stat panel whose value is not 0.
	alarm string
}

type kind int

const (
	lines kind = iota
	points
	stat
	timeline
)

type query struct{ expr, legend string }

type state struct{ text, color string }

const tag = "raftdv"

var datasource = common.DataSourceRef{Type: new("prometheus"), Uid: new("${datasource}")}

// dashboard returns the JSON that Grafana imports.
func (s site) dashboard(b board) ([]byte, error) {
	// The variables have the same names as in etcd's mixin, so that links between the dashboards
	// preserve their values.
	//nolint:staticcheck // Older Grafana versions cannot import the schema that the SDK prefers.
	d := dashboard.NewDashboardBuilder(b.title).Uid(b.uid).Description(b.description).Tags([]string{tag}).
		Readonly().Tooltip(dashboard.DashboardCursorSyncCrosshair).Time("now-1h", "now").Refresh("30s").
		Link(links(tag)).Link(links("etcd-mixin")).
		WithVariable(dashboard.NewDatasourceVariableBuilder("datasource").Label("Data source").Type("prometheus")).
		WithVariable(variable("cluster", "Cluster", fmt.Sprintf("label_values(raftdv_build_info, %s)", s.clusterLabel)))
	if b.byMember {
		d.WithVariable(variable("member", "Member", s.expand("label_values(raftdv_route{CLUSTER}, local)")).Multi(true).IncludeAll(true).AllValue(".+").
			Current(dashboard.VariableOption{Text: dashboard.StringOrArrayOfString{String: new("All")}, Value: dashboard.StringOrArrayOfString{String: new("$__all")}}))
	}
	id := uint32(0)
	for _, r := range b.rows {
		id++
		d.WithRow(dashboard.NewRowBuilder(r.title).Id(id))
		for _, p := range r.panels {
			id++
			d.WithPanel(s.panel(id, p))
		}
	}
	built, err := d.Build()
	if err != nil {
		return nil, err
	}
	for i := range built.Links {
		built.Links[i].Placement = nil // the SDK's default hides the links in a menu
	}
	text, err := json.MarshalIndent(built, "", "  ")
	return bytes.ReplaceAll(append(text, '\n'), []byte(`\u003e`), []byte(">")), err // keep the queries readable
}

func links(tag string) *dashboard.DashboardLinkBuilder {
	return dashboard.NewDashboardLinkBuilder(tag).Type(dashboard.DashboardLinkTypeDashboards).Tags([]string{tag}).IncludeVars(true).KeepTime(true)
}

func variable(name, label, values string) *dashboard.QueryVariableBuilder {
	return dashboard.NewQueryVariableBuilder(name).Label(label).Datasource(datasource).Query(dashboard.StringOrMap{String: &values}).
		Refresh(dashboard.VariableRefreshOnTimeRangeChanged).Sort(dashboard.VariableSortAlphabeticalAsc)
}

func (s site) expand(expr string) string {
	cluster := s.clusterLabel + `="$cluster"`
	return strings.NewReplacer("CLUSTER", cluster, "MEMBERS", cluster+`, local=~"$member"`).Replace(expr)
}

func (s site) panel(id uint32, p panel) cog.Builder[dashboard.Panel] {
	p.description = strings.ReplaceAll(p.description, "RUNBOOK", s.runbookURL)

	var targets []cog.Builder[variants.Dataquery]
	for i, q := range p.queries {
		t := prometheus.NewDataqueryBuilder().RefId(string(rune('A' + i))).Datasource(datasource).Expr(s.expand(q.expr))
		if p.kind == stat {
			targets = append(targets, t.Instant())
		} else {
			targets = append(targets, t.Range().LegendFormat(q.legend))
		}
	}
	switch p.kind {
	case stat:
		steps := []dashboard.Threshold{{Color: "green"}}
		if p.alarm != "" {
			steps = append(steps, dashboard.Threshold{Value: new(1.0), Color: p.alarm})
		}
		return statpanel.NewPanelBuilder().Id(id).Title(p.title).Description(p.description).Span(p.width).Height(4).Datasource(datasource).Targets(targets).
			Unit(units.NoUnit).Mappings(mappings(p.states)).GraphMode(common.BigValueGraphModeNone).Orientation(common.VizOrientationAuto).
			ColorScheme(dashboard.NewFieldColorBuilder().Mode(dashboard.FieldColorModeIdThresholds)).
			ReduceOptions(common.NewReduceDataOptionsBuilder().Calcs([]string{"lastNotNull"})).
			Thresholds(dashboard.NewThresholdsConfigBuilder().Mode(dashboard.ThresholdsModeAbsolute).Steps(steps))
	case timeline:
		// With the default threshold colors, a timeline would show value ranges instead of states.
		return statetimeline.NewPanelBuilder().Id(id).Title(p.title).Description(p.description).Span(p.width).Height(7).Datasource(datasource).Targets(targets).
			Unit(units.NoUnit).Mappings(mappings(p.states)).ColorScheme(dashboard.NewFieldColorBuilder().Mode(dashboard.FieldColorModeIdFixed).FixedColor("gray")).
			ShowValue(common.VisibilityModeAuto).FillOpacity(70).Legend(legend()).Tooltip(tooltip(common.TooltipDisplayModeSingle))
	}
	b := timeseries.NewPanelBuilder().Id(id).Title(p.title).Description(p.description).Span(p.width).Height(8).Datasource(datasource).Targets(targets).
		Unit(p.unit).Min(0).Legend(legend()).Tooltip(tooltip(common.TooltipDisplayModeMulti))
	if p.kind == points {
		return b.DrawStyle(common.GraphDrawStylePoints).PointSize(7).NoValue("no election")
	}
	return b.DrawStyle(common.GraphDrawStyleLine).LineWidth(1)
}

func legend() *common.VizLegendOptionsBuilder {
	return common.NewVizLegendOptionsBuilder().ShowLegend(true).DisplayMode(common.LegendDisplayModeList).Placement(common.LegendPlacementBottom)
}

func tooltip(mode common.TooltipDisplayMode) *common.VizTooltipOptionsBuilder {
	return common.NewVizTooltipOptionsBuilder().Mode(mode).Sort(common.SortOrderDescending)
}

func mappings(states []state) []dashboard.ValueMapping {
	if states == nil {
		return nil
	}
	options := map[string]dashboard.ValueMappingResult{}
	for i, s := range states {
		options[strconv.Itoa(i)] = dashboard.ValueMappingResult{Text: &s.text, Color: &s.color, Index: new(int32(i))}
	}
	return []dashboard.ValueMapping{{ValueMap: &dashboard.ValueMap{Type: dashboard.MappingTypeValueToText, Options: options}}}
}

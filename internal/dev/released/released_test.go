package released

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// metricRow matches the name, the type and the labels of a metric in its reference page.
var metricRow = regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\| ([^|]*)\\|")

// Other tests ensure that the page lists exactly the metrics of the code.
func TestReleasedMetricsRemain(t *testing.T) {
	var names []string
	for _, row := range metricRow.FindAllStringSubmatch(read(t, root+"/docs/operators/metrics.md"), -1) {
		names = append(names, row[2]+" "+row[1])
		for label := range strings.FieldsSeq(strings.ReplaceAll(row[3], ",", " ")) {
			names = append(names, row[1]+"{"+label+"}")
		}
	}
	Check(t, root, "metrics", names)
}

func TestOnlyTheSectionOnIncompatibleChangesAnnouncesOne(t *testing.T) {
	const changelog = "# Changelog\n\n`before`\n" + changesHeading + "\n- `tool\n  --flag` and `longer`, not plain.\n\n### Next\n\n`after`\n"
	got := unannounced(changelog, []string{"before", "tool --flag", "long", "longer", "plain", "after"})
	if want := []string{"before", "long", "plain", "after"}; !slices.Equal(got, want) {
		t.Errorf("unannounced = %q, want %q", got, want)
	}
}

// A failureCounter counts the errors of a test instead of failing it.
type failureCounter struct {
	testing.TB
	errors int
}

func (c *failureCounter) Errorf(string, ...any) { c.errors++ }

func TestCheckCatchesARemovedFlag(t *testing.T) {
	flags := strings.Fields(read(t, "testdata/etcd-dv.txt"))
	for removed := range 2 {
		c := &failureCounter{TB: t}
		if Check(c, root, "etcd-dv", flags[removed:]); c.errors != removed {
			t.Errorf("the removal of %d flags causes %d errors", removed, c.errors)
		}
	}
}

package dashboard

import (
	"encoding/json"
	"testing"
)

func FuzzMetricsPage(f *testing.F) {
	f.Add([]byte(requestMetric + `_bucket{success="true",type="Put",le="+Inf"} 3` + "\n" + failedMetric + " NaN\n"))
	f.Add([]byte(activeMetric + `{Remote="a"} 1` + "\n" + receivedMetric + `{From="a"} 2` + "\n"))

	f.Fuzz(func(t *testing.T, page []byte) {
		m := parseMetrics(page)
		if m == nil {
			return
		}
		if _, err := json.Marshal([]float64{m.writes.quantile(0.5), m.writes.millis, m.writes.failed}); err != nil {
			t.Errorf("the view cannot be encoded: %v", err)
		}
	})
}

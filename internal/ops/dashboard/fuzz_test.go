package dashboard

import (
	"encoding/json"
	"testing"
)

func FuzzMetricsPage(f *testing.F) {
	f.Add([]byte(requestMetric + `_bucket{success="true",type="Put",le="+Inf"} 3` + "\n" + failedMetric + " NaN\n"))
	f.Add([]byte(handledMetric + `{grpc_code="DataLoss",grpc_method="Put"} 1` + "\n"))

	f.Fuzz(func(t *testing.T, page []byte) {
		m := parseWrites(page)
		if m == nil {
			return
		}
		if _, err := json.Marshal([]float64{m.quantile(0.5), m.millis, m.failed}); err != nil {
			t.Errorf("the view cannot be encoded: %v", err)
		}
	})
}

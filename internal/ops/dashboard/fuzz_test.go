package dashboard

import (
	"encoding/json"
	"testing"

	"github.com/raftdv/dv/internal/ops/survey"
)

func FuzzMetricsPage(f *testing.F) {
	f.Add([]byte("# TYPE " + requestMetric + " histogram\n" +
		requestMetric + `_bucket{success="true",type="Put",le="+Inf"} 3` + "\n" + failedMetric + " NaN\n"))
	f.Add([]byte(handledMetric + `{grpc_code="DataLoss",grpc_method="Put"} 1` + "\n"))

	f.Fuzz(func(t *testing.T, page []byte) {
		metrics, err := survey.ParseMetrics(page)
		if err != nil {
			return
		}
		m := writesIn(metrics)
		if _, err := json.Marshal([]float64{m.quantile(0.5), m.millis, m.failed, m.succeeded()}); err != nil {
			t.Errorf("the view cannot be encoded: %v", err)
		}
	})
}

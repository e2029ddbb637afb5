package cluster

import (
	"strings"
	"testing"
)

func TestWarningNamesVariablesThatMembersDoNotInherit(t *testing.T) {
	t.Setenv("ETCD_DV_DRAIN", "on")
	t.Setenv("ETCD_NAME", "")

	var out strings.Builder
	warnOfVariables(&out)
	if got := out.String(); !strings.Contains(got, "ETCD_DV_DRAIN") || strings.Contains(got, "ETCD_NAME") {
		t.Errorf("the warning is %q, want one about ETCD_DV_DRAIN only", got)
	}
}

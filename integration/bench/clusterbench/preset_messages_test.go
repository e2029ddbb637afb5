//go:build e2e

package clusterbench

import (
	"strings"
	"testing"
	"time"
)

func TestMessagesConfigReportsAllErrors(t *testing.T) {
	err := MessagesConfig{Members: []int{1}, Writers: []int{-1}, Duration: time.Millisecond, Trials: -1}.Validate()
	for _, want := range []string{"1 members", "-1 writers", "invalid duration 1ms", "-1 trials", "stock etcd", "etcd-dv"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}

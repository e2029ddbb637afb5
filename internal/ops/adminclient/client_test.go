package adminclient

import (
	"io"
	"net/url"
	"strings"
	"testing"
)

// A client URL that serves only gRPC closes an HTTPS connection, just as one without TLS does.
func TestHintForClosedHTTPSConnectionNamesBothCauses(t *testing.T) {
	err := WithHint(&url.Error{Op: "Get", URL: "https://127.0.0.1:2379/debug/dv", Err: io.EOF})
	for _, want := range []string{"--listen-client-http-urls", "use http://"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("WithHint() = %v, want it to contain %q", err, want)
		}
	}
}

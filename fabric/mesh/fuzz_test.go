package mesh

import (
	"bytes"
	"testing"
)

func FuzzHello(f *testing.F) {
	f.Add((&hello{cluster: 1, from: 2, to: 3, incarnation: 4}).append(nil))
	f.Add(appendRefusal(nil, errWrongCluster))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := readHello(bytes.NewReader(b))
		if err == nil && !bytes.HasPrefix(b, h.append(nil)) {
			t.Errorf("%x decodes to %+v, which has another encoding", b, h)
		}
	})
}

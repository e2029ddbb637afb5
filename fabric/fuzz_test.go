package fabric_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// seeds are the golden captures with this prefix, and their parts.
func seeds(f *testing.F, prefix string) {
	names, err := filepath.Glob(filepath.Join("testdata", prefix+"*.hex"))
	if err != nil || len(names) == 0 {
		f.Fatalf("no capture %s*: %v", prefix, err)
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		b, err := undump(string(text))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(b[:len(b)-1])
		f.Add(append(b, b...))
	}
}

// exactCopy returns b in memory of its own, without room behind it.
func exactCopy(b []byte) []byte { return bytes.Clone(b)[:len(b):len(b)] }

// What is taken is what the encoder writes: there is one encoding.
func FuzzParseFrame(f *testing.F) {
	seeds(f, "frame")
	for _, c := range append(invalidPreludes(), invalidSections()...) {
		f.Add(c.frame)
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		b := exactCopy(in)
		var fr fabric.Frame
		rest, err := fabric.ParseFrame(b, maxBody, &fr)
		if !bytes.Equal(b, in) {
			t.Fatal("the decoder wrote to its input")
		}
		n, lenErr := fabric.FrameLen(b, maxBody)
		if err != nil {
			if !isDecodeError(err) || len(rest) != len(b) {
				t.Fatalf("%v, %d of %d bytes are left", err, len(rest), len(b))
			}
			return
		}
		used := b[:len(b)-len(rest)]
		if lenErr != nil || n != len(used) || n != fabric.FrameSize(&fr.Header, fr.Patch, fr.Body) || int(fr.BodyLen) != len(fr.Body) {
			t.Fatalf("%d bytes used, FrameLen %d (%v), FrameSize %d", len(used), n, lenErr, fabric.FrameSize(&fr.Header, fr.Patch, fr.Body))
		}
		if again := encode(&fr); !bytes.Equal(again, used) {
			t.Fatalf("decoded\n%x\nencoded\n%x", used, again)
		}
		for _, part := range [][]byte{fr.Patch, fr.Body} {
			if !within(part, used) {
				t.Fatalf("%x is not in the frame, or reaches beyond itself", part)
			}
		}
	})
}

func FuzzParseRow(f *testing.F) {
	seeds(f, "row")
	f.Fuzz(func(t *testing.T, in []byte) {
		b := exactCopy(in)
		r, err := fabric.ParseRow(b)
		if err != nil {
			if !isDecodeError(err) {
				t.Fatal(err)
			}
			return
		}
		if again := fabric.AppendRow(nil, &r); !bytes.Equal(again, in) {
			t.Fatalf("decoded\n%x\nencoded\n%x", in, again)
		}
		var rebuilt []byte
		last := -1
		if err := fabric.RangeSections(r.Sections, func(s fabric.Section) bool {
			found, ok := fabric.FindSection(r.Sections, s.ID)
			if !ok || !bytes.Equal(found.Value, s.Value) || int(s.ID) <= last || !within(s.Value, b) {
				t.Fatalf("section %d after %d: found %v, %x, has %x", s.ID, last, ok, found.Value, s.Value)
			}
			last = int(s.ID)
			rebuilt = fabric.AppendSection(rebuilt, s)
			return true
		}); err != nil || !bytes.Equal(rebuilt, r.Sections) {
			t.Fatalf("%v; sections %x became %x", err, r.Sections, rebuilt)
		}
		for id := range uint16(8) { // on anything
			fabric.FindSection(in, id)
		}
	})
}

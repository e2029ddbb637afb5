package status

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/golden"
)

// fill recursively sets every field of v to a non-zero value. It increments n so that the values
// differ.
func fill(v reflect.Value, n *int) {
	*n++
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprintf("text %d", *n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*n))
	case reflect.Uint64:
		v.SetUint(uint64(*n))
	case reflect.Float64:
		v.SetFloat(float64(*n) + 0.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), n)
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), n)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), n)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, n)
		fill(value, n)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Date(2026, 1, 1, 0, 0, *n, *n, time.UTC)))
			return
		}
		for _, field := range v.Fields() {
			fill(field, n)
		}
	default:
		panic("no value for " + v.Type().String())
	}
}

// Operators' scripts read the JSON, so a field must keep its name and type. The admin API relies on
// every field surviving the encoding.
func TestJSONIsStableAndComplete(t *testing.T) {
	var want, got struct {
		Member Member
		Event  Event
		Trace  TraceEntry
	}
	fill(reflect.ValueOf(&want).Elem(), new(int))

	text, err := json.MarshalIndent(want, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/schema.golden", string(text)+"\n")

	if err := json.Unmarshal(text, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v, want %+v", got, err, want)
	}
}

func TestJSONHasEmptyStringOrNoFieldForNoMember(t *testing.T) {
	for _, c := range []struct {
		value   any
		want    string
		omitted []string
	}{
		{Event{Member: 0x1a}, `"member":"1a","peer":""`, nil},
		{Peer{}, `"member":""`, []string{"relay"}},
		{Elections{}, `"term":0`, []string{"leader_or_candidate"}},
		{LastElection{}, `"leader":""`, []string{"nominee", "previous"}},
	} {
		text, err := json.Marshal(c.value)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), c.want) {
			t.Errorf("%s lacks %s", text, c.want)
		}
		for _, name := range c.omitted {
			if strings.Contains(string(text), name) {
				t.Errorf("%s has the field %s, want it omitted", text, name)
			}
		}
	}
}

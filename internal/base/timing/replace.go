package timing

import (
	"reflect"
	"time"
)

// ReplaceAll replaces each non-zero time t in *value with f(t). It follows pointers, slices and exported
// fields, which must not form a cycle. It copies what it follows, so *value may share memory with other values.
func ReplaceAll[T any](value *T, f func(time.Time) time.Time) {
	replaceAll(reflect.ValueOf(value).Elem(), f)
}

func replaceAll(v reflect.Value, f func(time.Time) time.Time) {
	if !v.CanSet() || v.IsZero() {
		return
	}

	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		if t := v.Interface().(time.Time); !t.IsZero() {
			v.Set(reflect.ValueOf(f(t)))
		}
	case v.Kind() == reflect.Pointer:
		clone := reflect.New(v.Type().Elem())
		clone.Elem().Set(v.Elem())
		v.Set(clone)
		replaceAll(v.Elem(), f)
	case v.Kind() == reflect.Slice:
		clone := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(clone, v)
		v.Set(clone)
		for i := range v.Len() {
			replaceAll(v.Index(i), f)
		}
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			replaceAll(field, f)
		}
	}
}

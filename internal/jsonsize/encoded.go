package jsonsize

import "reflect"

// Encoded returns about how many bytes the data of a value takes as JSON, without the names of fields. Data that the
// value shares counts each time. Encoded stops counting once the result exceeds limit. The value must have no cycles.
func Encoded(value any, limit int) int { return encoded(reflect.ValueOf(value), limit) }

func encoded(v reflect.Value, limit int) (size int) {
	switch v.Kind() {
	case reflect.String:
		return Escaped(v.String())
	case reflect.Pointer, reflect.Interface:
		return encoded(v.Elem(), limit)
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return v.Len()
		}

		for i := 0; i < v.Len() && size <= limit; i++ {
			size += len(",") + encoded(v.Index(i), limit-size)
		}
	case reflect.Map:
		for items := v.MapRange(); size <= limit && items.Next(); {
			size += encoded(items.Key(), limit-size) + encoded(items.Value(), limit-size)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if isCounted(v, i) {
				size += encoded(v.Field(i), limit-size)
			}
		}
	}

	return size
}

// isCounted reports whether a field of a struct counts. Tags are slow to read, so it checks only containers' tags.
func isCounted(v reflect.Value, i int) bool {
	field := v.Field(i)
	if !field.CanInterface() {
		return false
	}

	switch field.Kind() {
	case reflect.Pointer, reflect.Interface, reflect.Slice, reflect.Map:
		return !field.IsNil() && v.Type().Field(i).Tag.Get("json") != "-"
	}

	return true
}

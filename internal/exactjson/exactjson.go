// Package exactjson decodes JSON without rounding its numbers.
package exactjson

import (
	"bytes"
	"encoding/json"
)

// Decode stores the first JSON value in data in the value that into points to. Where that has no concrete type, a
// number becomes a json.Number, because a float64 can't hold every integer.
func Decode(data []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(into)
}

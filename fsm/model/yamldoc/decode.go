package yamldoc

import (
	"bytes"

	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Decode decodes one YAML document of any shape to JSON values, and keeps the order of keys and the digits of numbers.
// It refuses duplicate keys, unknown tags and a second document. Errors name the line.
func Decode(text []byte) (any, error) {
	var mistakes Mistakes
	doc := mistakes.Parse("", text)
	mistakes.Check(doc, &Shape{}, "")
	if err := mistakes.Err(); err != nil {
		return nil, err
	}

	return doc.Value(), nil
}

// DecodeText decodes JSON or YAML. If the text is neither, DecodeText returns the JSON error for text that starts like
// a JSON object, and the YAML error otherwise.
func DecodeText(text []byte) (any, error) {
	rest, braced := bytes.CutPrefix(bytes.TrimSpace(text), []byte("{"))
	if !braced {
		return Decode(text)
	}

	v, notJSON := ordered.Decode(text)
	if notJSON == nil {
		return v, nil
	}

	v, err := Decode(text)
	if err != nil && bytes.HasPrefix(bytes.TrimSpace(rest), []byte(`"`)) {
		return nil, notJSON
	}

	return v, err
}

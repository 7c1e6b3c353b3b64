package wire

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
)

// DecodeKnown decodes the fields of data that into has. If there are others, unknown is the first of them, in quotes.
// Such a field comes from a later version, and may be a safeguard that must not be ignored.
func DecodeKnown(data []byte, into any) (unknown string, err error) {
	if jsonv2.Unmarshal(data, into, jsonv2.RejectUnknownMembers(true)) == nil {
		return "", nil
	}

	// This decoder is slower, but it continues after an unknown field.
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(into)
	if name, ok := strings.CutPrefix(fmt.Sprint(err), "json: unknown field "); ok {
		return name, nil
	}

	return "", err
}

// UnmarshalJSON decodes an order, and sets Unknown.
func (o *Order) UnmarshalJSON(data []byte) error {
	type fields Order
	unknown, err := DecodeKnown(data, (*fields)(o))
	o.Unknown = cmp.Or(o.Unknown, unknown)
	return err
}

// UnmarshalJSON decodes a policy, and sets Unknown.
func (p *Policy) UnmarshalJSON(data []byte) (err error) {
	type fields Policy
	p.Unknown, err = DecodeKnown(data, (*fields)(p))
	return err
}

// serverFields lists the fields of a stored step that only the server reads. Notes is reserved for later versions, so
// that they can add such fields without making older agents refuse the step.
type serverFields struct {
	Guard    ignored `json:"guard,omitzero"`
	Inputs   ignored `json:"inputs,omitzero"`
	Notes    ignored `json:"notes,omitzero"`
	Place    ignored `json:"place,omitzero"`
	Placed   ignored `json:"placed,omitzero"`
	Secret   ignored `json:"secret,omitzero"`
	Triggers ignored `json:"triggers,omitzero"`
}

// ignored accepts and discards any JSON value.
type ignored struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

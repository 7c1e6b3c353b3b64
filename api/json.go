package api

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/fsm/model"
)

// maxDepth is how deep a document may nest. The documents of the contract need less than ten levels.
const maxDepth = 64

// maxKeyBytes limits keys and numbers, which are copied into paths and messages.
const maxKeyBytes = 64 << 10

// checkJSON checks that a body is exactly one JSON object (want is '{') or list ('['). The body must be UTF-8, without
// duplicate keys, excessive nesting, or numbers that overflow a double. Errors are Invalid and say where the problem
// is. The fields are checked later, by the handler that decodes them.
func checkJSON(body []byte, want jsontext.Kind) error {
	expected := "a JSON object"
	if want == '[' {
		expected = "a JSON list"
	}

	dec := jsontext.NewDecoder(bytes.NewBuffer(body))
	switch kind := dec.PeekKind(); {
	case kind == want:
	case kind == jsontext.KindInvalid:
		_, err := dec.ReadToken()
		return model.Errorf(model.Invalid, "%v; %s was expected", model.SyntaxError(body, err), expected)
	default:
		return model.Errorf(model.Invalid, "the body is %s, but %s was expected", model.JSONKind(kind), expected)
	}

	for {
		start := dec.InputOffset()
		token, err := dec.ReadToken()
		switch {
		case err != nil:
			return model.SyntaxError(body, err)
		case dec.StackDepth() > maxDepth:
			return model.Errorf(model.Invalid, "the body nests deeper than %d levels at %s",
				maxDepth, model.JSONPlace(dec.StackPointer()))
		case dec.InputOffset()-start > maxKeyBytes && isLongKeyOrNumber(dec, token):
			return model.Errorf(model.Invalid, "the key or number after byte %d has more than %d bytes: shorten it",
				start, maxKeyBytes)
		// The kind '0' stands for any number.
		case token.Kind() == '0' && !isDouble(token.String()):
			return model.Errorf(model.Invalid,
				"%s: the number %s is out of the range of a double (5e-324 to 1.8e308): write it as a string",
				model.JSONPlace(dec.StackPointer()), token)
		// The top-level value is complete, so only whitespace may follow.
		case dec.StackDepth() == 0:
			end := dec.InputOffset()
			if _, err := dec.ReadToken(); !errors.Is(err, io.EOF) {
				return model.Errorf(model.Invalid, "there is data after the end of the JSON value: remove what follows byte %d",
					end)
			}

			return nil
		}
	}
}

// isLongKeyOrNumber reports whether maxKeyBytes applies to the token that dec has just read, and the token exceeds it.
func isLongKeyOrNumber(dec *jsontext.Decoder, token jsontext.Token) bool {
	parent, tokens := dec.StackIndex(dec.StackDepth())
	isKey := parent == '{' && tokens%2 == 1
	return (isKey || token.Kind() == '0') && len(token.String()) > maxKeyBytes
}

// isDouble reports whether a number fits into a double, which most programs decode numbers to. Within that range,
// numbers are kept digit by digit, also integers above 2^53.
func isDouble(number string) bool {
	f, err := strconv.ParseFloat(number, 64)
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	return err == nil && (f != 0 || strings.Trim(mantissa, "-0.") == "")
}

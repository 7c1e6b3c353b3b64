// Package jsonsize measures how much untrusted data grows when it is decoded from JSON or encoded as JSON.
package jsonsize

import "fmt"

// ValueBytes is the approximate memory of one decoded value, without the characters of its strings.
const ValueBytes = 48

// objectValues is how many values an object counts as. Its two bytes become a map or a struct of several hundred.
const objectValues = 8

// Values returns about how many values a document has, counting each object as eight. It allocates nothing, and doesn't
// check the syntax.
func Values(doc []byte) (count int) {
	inString := false
	for i := 0; i < len(doc); i++ {
		switch c := doc[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++
		case inString:
		case c == ',' || c == '[':
			count++
		case c == '{':
			count += objectValues
		}
	}

	return count
}

// Check returns an error that names the limit if a document has more values than that. subject starts the message.
func Check(subject string, doc []byte, limit int) error {
	if len(doc) <= limit/objectValues || Values(doc) <= limit {
		return nil
	}

	return fmt.Errorf("%s has more than %d values, counting each object as %d", subject, limit, objectValues)
}

// Escaped returns about how many bytes text takes in a string that encoding/json has written.
func Escaped[T ~string | ~[]byte](text T) int {
	size := len(text)
	for i := range len(text) {
		switch c := text[i]; c {
		case '"', '\\', '\n', '\r', '\t':
			size++
		default:
			if c < ' ' || c == '<' || c == '>' || c == '&' {
				size += len("u0000")
			}
		}
	}

	return size
}

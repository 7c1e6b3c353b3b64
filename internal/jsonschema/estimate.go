package jsonschema

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// Limits of one check, which cannot be interrupted. A step takes up to about 40 nanoseconds.
const (
	maxCheckSteps = 1 << 26
	maxCheckBytes = 64 << 20
)

// The prices of the library's work.
const (
	stepsPerRule   = 20 // applying a schema or a keyword to a value
	stepsPerValue  = 5  // passing over a value
	stepsPerNumber = 30 // making a fraction of a number
	stepsPerDigit  = 4
	bytesPerStep   = 8 // scanning a string

	bytesPerError  = 160 // without its location
	bytesPerName   = 24  // an item in an error's location or in another list of names
	bytesPerValue  = 48  // a decoded value
	bytesPerObject = 350 // a decoded object
)

// estimate is an upper bound of the cost of a check. It assumes that the library takes every branch and that every
// rule fails, because the library keeps an error for each failure.
type estimate struct {
	steps, bytes int
	patterns     map[string]int // the cost of each pattern in the schema
}

// decodingCost estimates the cost of decoding JSON. Punctuation inside strings counts too.
func decodingCost(raw json.RawMessage) estimate {
	objects := bytes.Count(raw, []byte("{"))
	values := bytes.Count(raw, []byte(",")) + bytes.Count(raw, []byte("["))
	return estimate{
		steps: len(raw) + stepsPerRule*(objects+values),
		bytes: len(raw) + bytesPerObject*objects + bytesPerValue*values,
	}
}

func (e *estimate) isExceeded() bool { return e.steps > maxCheckSteps || e.bytes > maxCheckBytes }

// err returns an error that names the limit that the estimate exceeds, or nil.
func (e *estimate) err() error {
	const advice = "simplify the schema, or use a smaller value"
	switch {
	case e.bytes > maxCheckBytes:
		return fmt.Errorf("checking it could take more than %d MiB: %s", maxCheckBytes>>20, advice)
	case e.steps > maxCheckSteps:
		return fmt.Errorf("checking it could take more than %d steps: %s", maxCheckSteps, advice)
	}

	return nil
}

// addSchema adds the cost of applying a decoded schema to a value that is nested depth levels deep. It stops at the
// limits, which therefore also bound the work of estimating.
func (e *estimate) addSchema(schema, value any, depth int) {
	if e.isExceeded() {
		return
	}

	e.addRule(value, depth)
	keywords, _ := schema.(map[string]any)
	for keyword, argument := range keywords {
		if e.isExceeded() {
			return
		}

		e.addKeyword(keyword, argument, value, depth)
	}
}

// addRule adds the cost of looking at a value, but not into its members, and of reporting an error.
func (e *estimate) addRule(value any, depth int) {
	members := 0
	switch value := value.(type) {
	case []any:
		members = len(value)
	case map[string]any:
		members = len(value)
	case json.Number:
		e.steps += readingSteps(value)
		e.bytes += len(value) + exponentOf(value)
	case string:
		e.steps += readingSteps(value)
	}

	e.steps += stepsPerRule + stepsPerValue*members
	e.bytes += bytesPerError + bytesPerName*(depth+members)
}

func (e *estimate) addKeyword(keyword string, argument, value any, depth int) {
	switch keyword {
	case "type", "title", "description", "default", "secret":
		// A wrong type is the only error of its schema, and the other keywords are never evaluated.
		e.steps += stepsPerValue
		return
	case "allOf", "anyOf", "oneOf", "if", "then", "else":
		for _, schema := range asList(argument) {
			e.addSchema(schema, value, depth)
		}
	case "not":
		e.steps += readingSteps(value) // see certainLeaf
		e.addSchema(argument, value, depth)
	case "enum", "const":
		e.steps += readingSteps(argument) + max(len(asList(argument)), 1)*readingSteps(value)
	case "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf":
		e.steps += readingSteps(argument)
	case "pattern":
		expression, _ := argument.(string)
		text, _ := value.(string)
		e.steps += e.patterns[expression] * (len(text) + 1)
	}

	e.addRule(value, depth)
	switch value := value.(type) {
	case []any:
		e.addListKeyword(keyword, argument, value, depth)
	case map[string]any:
		e.addObjectKeyword(keyword, argument, value, depth)
	}
}

func (e *estimate) addListKeyword(keyword string, argument any, list []any, depth int) {
	switch keyword {
	case "contains":
		e.steps += readingSteps(list) // see certainLeaf
		fallthrough
	case "items", "unevaluatedItems":
		for _, item := range list {
			e.addSchema(argument, item, depth+1)
		}
	case "prefixItems":
		schemas := asList(argument)
		for i := range min(len(schemas), len(list)) {
			e.addSchema(schemas[i], list[i], depth+1)
		}
	case "uniqueItems":
		if argument == true {
			e.steps += comparisonsPerItem(list) * readingSteps(list)
		}
	}
}

// comparisonsPerItem returns how often the search for duplicates may read each item. The library compares all pairs of
// up to 20 items. Beyond that it hashes them, but lists and objects with equal hashes are easy to construct.
func comparisonsPerItem(list []any) int {
	isNested := slices.ContainsFunc(list, func(item any) bool {
		_, isList := item.([]any)
		_, isObject := item.(map[string]any)
		return isList || isObject
	})
	if isNested {
		return len(list)
	}

	return min(len(list), 20)
}

func (e *estimate) addObjectKeyword(keyword string, argument any, object map[string]any, depth int) {
	byName, _ := argument.(map[string]any)
	switch keyword {
	case "required":
		e.addRequired(argument)
	case "dependencies", "dependentSchemas", "dependentRequired":
		for name, dependent := range byName { // a schema or a list of names
			e.steps += readingSteps(name)
			e.addRequired(dependent)
			e.addSchema(dependent, object, depth)
		}
	case "properties":
		for name, member := range object {
			if schema, ok := byName[name]; ok {
				e.addSchema(schema, member, depth+1)
			}
		}
	case "additionalProperties", "unevaluatedProperties":
		for _, member := range object {
			e.addSchema(argument, member, depth+1)
		}
	case "propertyNames":
		for name := range object {
			e.addRule(name, depth)
			e.addSchema(argument, name, depth+1)
		}
	case "patternProperties":
		e.addPatternProperties(byName, object, depth)
	}
}

func (e *estimate) addRequired(argument any) {
	names, _ := argument.([]any)
	e.steps += readingSteps(names)
	e.bytes += bytesPerName * len(names)
}

func (e *estimate) addPatternProperties(schemas, object map[string]any, depth int) {
	for expression, schema := range schemas {
		for name, member := range object {
			if e.isExceeded() {
				return
			}

			e.steps += e.patterns[expression] * (len(name) + 1)
			e.addSchema(schema, member, depth+1)
		}
	}
}

// readingSteps returns the cost of comparing or printing a whole value once.
func readingSteps(value any) int {
	steps := stepsPerValue
	switch value := value.(type) {
	case string:
		steps += len(value) / bytesPerStep
	case json.Number:
		steps = stepsPerNumber + stepsPerDigit*(len(value)+exponentOf(value))
	case []any:
		for _, item := range value {
			steps += readingSteps(item)
		}
	case map[string]any:
		for name, member := range value {
			steps += readingSteps(name) + readingSteps(member)
		}
	}

	return steps
}

// asList returns a list as it is, and any other value as the only item of a list.
func asList(value any) []any {
	if list, ok := value.([]any); ok {
		return list
	}

	return []any{value}
}

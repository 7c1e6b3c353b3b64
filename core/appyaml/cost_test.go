package appyaml_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// checkCost fails if converting an input allocates out of proportion to its size, or doesn't return the expected error.
// Unlike time, allocations don't depend on the machine's load, but the test must not run in parallel with others.
func checkCost(t *testing.T, input, wantErr string, convert func(input []byte) error) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := convert([]byte(input))
	runtime.ReadMemStats(&after)

	if (err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(err), wantErr) {
		t.Errorf("got the error %.200v, want %q", err, wantErr)
	}

	const bytesPerInputByte = 600
	allocated := after.TotalAlloc - before.TotalAlloc
	t.Logf("%d bytes of input allocate %d MiB", len(input), allocated>>20)
	if allocated > bytesPerInputByte*uint64(len(input)) {
		t.Errorf("that is more than %d bytes for each byte of input", bytesPerInputByte)
	}
}

// numbered repeats a format with one number.
func numbered(format string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, format, i)
	}

	return b.String()
}

func TestHostileYAMLIsReadWithinBounds(t *testing.T) {
	repeat := strings.Repeat
	long := repeat("x", 50_000)
	for name, c := range map[string]struct{ text, wantErr string }{
		"list that contains itself":   {"a: &a [" + repeat("*a,", 20_000) + "]", "too deep"},
		"object that contains itself": {"a: &a {" + numbered("%d: *a,", 20_000) + "}", "too deep"},
		"long tag prefix":             {"%TAG !x! " + long + "\n---\na: [" + repeat("!x!a 1,", 5000) + "]", "%TAG"},
		"nested merges": {
			"defaults: " + repeat("{<<: ", 90) + "{" + numbered("%d: a,", 20_000) + repeat("}", 91), "too large",
		},
		"late syntax error":          {"a:\n" + repeat("  - a\n", 50_000) + "  b: 1", "this is not YAML"},
		"comments after deep blocks": {"a:\n" + repeat("- ", 2000) + "a\n" + repeat("#\n #\n", 5000), "this many comments"},
		"many numbers":               {"defaults: {a: [" + repeat("1,", 20_000) + "]}", ""},
		"long paths": {
			"defaults: " + repeat("{"+long[:80]+": ", 90) + "[" + repeat("a, ", 20_000) + "]" + repeat("}", 90), "",
		},
		"deeply nested aliases": {
			"defaults: {a: &a " + long + ", b: " + repeat("{a: ", 90) + "[" + repeat("*a,", 20) + "]" + repeat("}", 91), "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			checkCost(t, c.text, c.wantErr, func(text []byte) error {
				app, err := appyaml.Read("", text, appyaml.Options{})
				if err == nil {
					model.ToJSON(app.Document)
				}

				return err
			})
		})
	}
}

func TestLongCommandThatManyHandlersRunIsPrintedWithinBounds(t *testing.T) {
	const run = `{"action": "execute", "resource": "resource://commands/c"}`
	handlers := numbered(`{"on": ["package://%d"], "do": [`+strings.Repeat(run+",", 99)+run+`]},`, 30)
	packages := numbered(`{"name": "%d"},`, 30)
	text := fmt.Sprintf(`{"format": 2, "name": "a", "packages": [%s], "handlers": [%s],
		"resources": [{"collection": "commands", "name": "c", "attributes": {"run": %q}}]}`,
		strings.TrimSuffix(packages, ","), strings.TrimSuffix(handlers, ","), strings.Repeat("x ", 100_000))

	checkCost(t, text, "", func(text []byte) error {
		doc, err := ordered.DecodeObject(text)
		if err != nil {
			return err
		}

		_, err = appyaml.Print(doc)
		return err
	})
}

// Package worker implements the child process that runs a view's JavaScript functions for package views.
//
// The functions have no access to files or the network, and the kernel limits their memory and CPU time.
package worker

import (
	"bufio"
	_ "embed"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/dop251/goja"
	"github.com/dop251/goja/parser"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
)

//go:embed couch.js
var prelude string

const maxCallDepth = 1000

var errOutputLimit = fmt.Errorf("the view has more than %d rows or %d MiB: emit less, or select fewer hosts",
	views.MaxRows, views.MaxOutput>>20)

// Main permanently limits this process's resources, reads one job and its documents from stdin, and writes a
// views.Output to stdout. Errors are reported in that output.
func Main(stdin io.Reader, stdout io.Writer) {
	debug.SetMemoryLimit(views.MaxMemory / 2)
	debug.SetMaxStack(views.MaxMemory / 8)
	printed, err := computeOutput(stdin)
	if len(printed) > views.MaxOutput {
		err = errOutputLimit
	}

	if err != nil {
		printed, _ = json.Marshal(views.Output{Error: fmt.Sprintf("%.500s", err)}) // it is a string
	}

	_, _ = stdout.Write(printed) // if the server is gone, nobody needs the result
}

// computeOutput limits the process, runs the job in stdin, and returns the encoded views.Output.
func computeOutput(stdin io.Reader) ([]byte, error) {
	if err := limitProcess(); err != nil {
		return nil, fmt.Errorf("this server cannot limit the memory of views: %w", err)
	}

	result, err := compute(gob.NewDecoder(bufio.NewReader(stdin)))
	if err != nil {
		return nil, err
	}

	return json.Marshal(views.Output{ViewResult: result})
}

// engine runs the functions of one view.
type engine struct {
	vm                            *goja.Runtime
	stringify, parse, defineField goja.Callable
	mapper, reducer               goja.Callable // reducer may be nil

	id    string // of the document that is being mapped
	rows  []row
	bytes int
}

// compute reads a job and its documents from input, and runs the view that the job queries. A job without a query only
// checks that its views compile. A panic in the JavaScript engine is returned as an error.
func compute(input *gob.Decoder) (result spec.ViewResult, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the JavaScript engine failed: %v", p)
		}
	}()

	var job views.Job
	if err := input.Decode(&job); err != nil {
		return result, fmt.Errorf("read the job: %w", err)
	}

	e, err := newEngine(job)
	if err != nil || job.Query == "" {
		return result, err
	}

	if result.Warnings, err = e.mapAll(input); err != nil {
		return result, err
	}

	result.TotalRows = len(e.rows)
	result.Rows, err = e.query(job)
	return result, err
}

// query returns up to job.Limit of the emitted rows in the job's key range, in order. If the view has a reduce
// function, each group of rows with the same group key is reduced to one row.
//
// The rows are the ones that the view's map function has emitted for all documents.
func (e *engine) query(job views.Job) ([]spec.ViewRow, error) {
	out := []spec.ViewRow{}
	order := newKeyOrder()
	remaining := order.selectRows(e.rows, job)
	for len(remaining) > 0 && len(out) < job.Limit {
		if e.reducer == nil {
			out = append(out, remaining[0].ViewRow)
			remaining = remaining[1:]
			continue
		}

		// The rows are sorted, so a group's rows are adjacent.
		key := groupKey(remaining[0].key, job.GroupLevel)
		size := 1
		for size < len(remaining) && order.compare(key, groupKey(remaining[size].key, job.GroupLevel)) == 0 {
			size++
		}

		reduced, err := e.reduce(key, remaining[:size])
		if err != nil {
			return out, fmt.Errorf("the reduce function failed: %w", err)
		}

		out = append(out, reduced)
		remaining = remaining[size:]
	}

	return out, nil
}

// newEngine creates a JavaScript runtime and compiles all of the job's views, so that errors in any of them are
// reported. It keeps only the functions of the view that the job queries.
func newEngine(job views.Job) (*engine, error) {
	e := &engine{vm: goja.New()}
	e.vm.SetParserOptions(parser.WithDisableSourceMaps) // a comment could otherwise make the parser read a file
	e.vm.SetMaxCallStackSize(maxCallDepth)

	// The prelude defines the helpers that views may call.
	_, err := e.vm.RunScript("couch.js", prelude)
	if err != nil {
		return nil, err
	}

	if e.stringify, err = e.compile("", "JSON.stringify"); err != nil {
		return nil, err
	}

	if e.parse, err = e.compile("", "JSON.parse"); err != nil {
		return nil, err
	}

	if e.defineField, err = e.compile("", "_defineField"); err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(job.Views)) {
		mapper, err := e.compile(name+"/map.js", job.Views[name].Map)
		if err != nil {
			return nil, err
		}

		var reducer goja.Callable
		if source := job.Views[name].Reduce; source != "" {
			if reducer, err = e.compile(name+"/reduce.js", source); err != nil {
				return nil, err
			}
		}

		if name == job.Query {
			e.mapper = mapper
			e.reducer = reducer
		}
	}

	return e, e.vm.Set("emit", e.emit)
}

// compile returns the function with which a file begins. Comments, a semicolon and helpers may follow it.
func (e *engine) compile(file, source string) (goja.Callable, error) {
	if strings.TrimSpace(source) == "" {
		return nil, fmt.Errorf("%s is missing or empty", file)
	}

	if _, err := e.vm.RunScript(file, "_f="+source); err != nil {
		text := strings.Replace(err.Error(), "SyntaxError: SyntaxError", "SyntaxError", 1)
		if !strings.Contains(text, file) {
			text = file + ": " + text
		}

		return nil, errors.New(text)
	}

	f, ok := goja.AssertFunction(e.vm.Get("_f"))
	if !ok {
		return nil, fmt.Errorf("%s is not a function", file)
	}

	return f, nil
}

// mapAll runs the map function on every document from input, and collects the emitted rows in e.rows. As in CouchDB, a
// document for which the function throws contributes no rows. A single warning summarizes those failures. Exceeding the
// limits on output or call depth is an error.
func (e *engine) mapAll(input *gob.Decoder) (warnings []string, err error) {
	failed := 0
	firstFailure := ""
	for {
		var doc views.Document
		if err := input.Decode(&doc); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read a document: %w", err)
		}

		rowCount := len(e.rows)
		switch err := e.mapOne(doc); {
		case e.isOverLimit():
			return nil, errOutputLimit
		case errors.As(err, new(*goja.StackOverflowError)):
			return nil, fmt.Errorf("the map function nests more than %d calls", maxCallDepth)
		case err != nil:
			e.rows = e.rows[:rowCount]
			failed++
			if failed == 1 {
				firstFailure = fmt.Sprintf("%s: %.300s", doc.ID, err)
			}
		}
	}

	if failed > 0 {
		warnings = append(warnings,
			fmt.Sprintf("hosts omitted because the map function failed: %d, first %s", failed, firstFailure))
	}

	return warnings, nil
}

func (e *engine) mapOne(doc views.Document) error {
	object := e.vm.NewObject()
	for _, name := range slices.Sorted(maps.Keys(doc.Fields)) {
		read := func(goja.FunctionCall) goja.Value { return e.vm.ToValue(string(doc.Fields[name])) }
		if _, err := e.defineField(goja.Undefined(), object, e.vm.ToValue(name), e.vm.ToValue(read)); err != nil {
			return err
		}
	}

	e.id = doc.ID
	_, err := e.mapper(goja.Undefined(), object)
	return err
}

func (e *engine) isOverLimit() bool { return len(e.rows) > views.MaxRows || e.bytes > views.MaxOutput }

// emit adds a row. JavaScript gets its error as an exception.
func (e *engine) emit(key, value goja.Value) (err error) {
	r := row{ViewRow: spec.ViewRow{ID: e.id}}
	if r.Key, err = e.toJSON(key); err != nil {
		return err
	}

	if r.Value, err = e.toJSON(value); err != nil {
		return err
	}

	e.bytes += len(r.Key) + len(r.Value)
	if e.isOverLimit() {
		e.vm.Interrupt(errOutputLimit) // unlike an exception, it cannot be caught
		return nil
	}

	r.key = parseKey(string(r.Key))
	e.rows = append(e.rows, r)
	return nil
}

func (e *engine) toJSON(value goja.Value) (json.RawMessage, error) {
	if value == nil { // the argument is missing
		value = goja.Null()
	}

	text, err := e.stringify(goja.Undefined(), value)
	if err != nil || goja.IsUndefined(text) {
		return json.RawMessage("null"), err
	}

	return json.RawMessage(text.String()), nil
}

// reduce calls the reduce function on the rows of one group, and returns a row with the group's key and the result. All
// rows are passed in one call, so CouchDB's rereduce argument is always false.
func (e *engine) reduce(key any, rows []row) (out spec.ViewRow, err error) {
	var keys, values []any
	for _, r := range rows {
		keys = append(keys, []any{r.Key, r.ID})
		values = append(values, r.Value)
	}

	// Go through JSON, so that the function receives native JavaScript values instead of wrapped Go values.
	text, err := json.Marshal([]any{keys, values})
	if err != nil {
		return out, err
	}

	parsed, err := e.parse(goja.Undefined(), e.vm.ToValue(string(text)))
	if err != nil {
		return out, err
	}

	arguments := parsed.ToObject(e.vm)
	value, err := e.reducer(goja.Undefined(), arguments.Get("0"), arguments.Get("1"), e.vm.ToValue(false))
	if err != nil {
		return out, err
	}

	if out.Value, err = e.toJSON(value); err != nil {
		return out, err
	}

	out.Key, err = json.Marshal(key)
	return out, err
}

// Package inventory stores what hosts report about themselves, such as their facts and installed packages.
//
// A host's output for one inventory command is a "document": a JSON value with a history of versions. A "run" asks a
// set of hosts to execute a command, and collects their responses. See DESIGN.md.
package inventory

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/exactjson"
)

// Native reports whether a command is built into the agent, as opposed to provided by a plugin. The documents of native
// commands contain no secrets, but all others may.
func Native(command string) bool {
	switch command {
	case model.DocumentFacts, model.DocumentPackages, model.DocumentCommands, model.DocumentUpdates, model.DocumentSources:
		return true
	}

	return false
}

// Get returns a host's document, or false if the command has never returned a value.
func Get(r state.Reader, hostID, command string) (*model.DocumentRow, bool) {
	d, ok := state.Get[model.DocumentRow](r, model.DocumentKey(hostID, command))
	return d, ok && d.Latest.Version > 0
}

// FindVersion returns a version of the document that the inventory command produced on host h. The parameter when is a
// version number, an RFC 3339 time that selects the version that was current then, or "" for the latest version. It
// returns an Invalid error if when is none of these, and a NotFound error if the document or the version does not exist
// or is no longer kept.
func FindVersion(r state.Reader, h *model.HostRow, command, when string) (model.DocumentVersion, error) {
	var none model.DocumentVersion
	matches := func(model.DocumentVersion) bool { return true }
	number, numberErr := strconv.Atoi(when)
	if t, err := time.Parse(time.RFC3339, when); err == nil {
		// Times are displayed without fractions. A time copied from a listing must include its whole second.
		if t.Nanosecond() == 0 {
			t = t.Add(time.Second - 1)
		}

		matches = func(v model.DocumentVersion) bool { return !v.At.After(t) }
	} else if when != "" && numberErr != nil {
		return none, model.Errorf(model.Invalid,
			"%.40q is neither the number of a version nor a time like 2026-03-01T12:00:00Z", when)
	}

	d, ok := Get(r, h.ID, command)
	if !ok {
		return none, model.Errorf(model.NotFound, "host %q has no document %.64q: ask for it with muster inventory run",
			h.Name, command)
	}

	if numberErr == nil {
		if v, ok := versionOf(r, d, number); ok {
			return v, nil
		}
	} else {
		// Versions yields the newest first.
		for v := range Versions(r, h.ID, command) {
			if matches(v) {
				return v, nil
			}
		}
	}

	oldest := oldestVersion(r, d)
	return none, model.Errorf(model.NotFound,
		"document %q of host %q has no version for %q: versions %d to %d are kept, the first of them from %s",
		command, h.Name, when, oldest.Version, d.Latest.Version, oldest.At.UTC().Format(time.RFC3339))
}

// NotBeforeFirst adjusts an argument for FindVersion. If when is a time before the document's first version, and that
// version is still kept, it returns "1". Otherwise it returns when unchanged.
func NotBeforeFirst(r state.Reader, hostID, command, when string) string {
	t, err := time.Parse(time.RFC3339, when)
	if d, ok := Get(r, hostID, command); ok && err == nil {
		if first, kept := versionOf(r, d, 1); kept && t.Before(first.At) {
			return "1"
		}
	}

	return when
}

// Decode decodes what Content returns. Numbers are json.Number.
func Decode(content []byte) (value any) {
	_ = exactjson.Decode(content, &value) // it was validated before it was stored
	return value
}

// decoded returns the latest value of a native document, or nil. The value is cached in the row and shared by rows with
// the same content, so callers must not modify it.
func decoded[T any](r state.Reader, hostID, command string) *T {
	d, ok := Get(r, hostID, command)
	if !ok {
		return nil
	}

	return decodedRow[T](r, d)
}

func decodedRow[T any](r state.Reader, d *model.DocumentRow) *T {
	if t, ok := d.Decoded.Load().(*T); ok {
		return t
	}

	t, err := state.DecodedContent[T](r, d.OrgID, d.Latest.Digest)
	if err == nil {
		d.Decoded.Store(t)
	}

	return t
}

// AtPath returns the parts of a decoded JSON value at a dotted path, such as "disks.0.size". There can be several
// results: keys may themselves contain dots, and in a list, anything other than a valid index is looked up in every
// element. The cost does not grow with the length of the path, which comes from a user.
func AtPath(value any, path string) (found []any) {
	if path == "" {
		return []any{value}
	}

	switch v := value.(type) {
	case map[string]any:
		// Keys may contain dots, so match each key against the path instead of splitting the path.
		var keys []string
		for key := range v {
			if rest, ok := strings.CutPrefix(path, key); ok && (rest == "" || rest[0] == '.') {
				keys = append(keys, key)
			}
		}

		slices.Sort(keys)
		for _, key := range keys {
			found = append(found, AtPath(v[key], path[min(len(key)+1, len(path)):])...)
		}
	case []any:
		const maxDigits = 10
		first, _, _ := strings.Cut(path[:min(len(path), maxDigits+1)], ".")
		if i, err := strconv.Atoi(first); err == nil && len(first) <= maxDigits && i >= 0 && i < len(v) {
			return AtPath(v[i], path[min(len(first)+1, len(path)):])
		}

		for _, element := range v {
			found = append(found, AtPath(element, path)...)
		}
	}

	return found
}

// search is a cached result of Values.
type search struct {
	path   string
	values []string
}

// Each document caches its last cachedSearches results of up to cachedBytes. Whole documents would take too much
// memory.
const (
	cachedSearches = 4
	cachedBytes    = 1 << 10
)

// Values returns the scalars at and below a path in the latest result of an inventory command on a host, as strings in
// no particular order. Small results are cached in the document's row, to avoid decoding the document for every query.
// Callers must not modify the result.
func Values(r state.Reader, hostID, command, path string) []string {
	d, ok := Get(r, hostID, command)
	if !ok {
		return nil
	}

	cached, _ := d.Searched.Load().([]search)
	for _, s := range cached {
		if s.path == path {
			return s.values
		}
	}

	content, _ := state.Content(r, d.OrgID, d.Latest.Digest)
	values := Scalars(Decode(content), path)

	// Estimate the memory of the result. A string header takes 16 bytes.
	size := len(path)
	for _, v := range values {
		size += len(v) + 16
	}

	if size <= cachedBytes {
		// Readers share the row, so replace the list atomically. The newest search comes first, and the oldest is dropped.
		d.Searched.Store(append([]search{{path, values}}, cached[:min(len(cached), cachedSearches-1)]...))
	}

	return values
}

// Scalars returns the scalars at and below a path of a decoded value as strings, in no order.
func Scalars(value any, path string) []string { return appendScalars(nil, AtPath(value, path)) }

func appendScalars(out []string, value any) []string {
	switch v := value.(type) {
	case map[string]any:
		for _, child := range v {
			out = appendScalars(out, child)
		}
	case []any:
		for _, child := range v {
			out = appendScalars(out, child)
		}
	case string:
		out = append(out, v)
	case json.Number:
		out = append(out, v.String())
	case bool:
		out = append(out, strconv.FormatBool(v))
	}

	return out
}

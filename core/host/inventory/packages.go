package inventory

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Packages are the installed packages of a host, sorted by name. Hosts share the entries, so a package takes 8 bytes
// per host.
type Packages []unique.Handle[installed]

// installed is a package with its versions, which are separated by spaces: rpm installs several kernels under one name.
type installed struct{ name, versions string }

// UnmarshalJSON decodes an object that maps package names to versions, or null. It reads tokens instead of building a
// map, because the first query about packages decodes the documents of all hosts.
func (p *Packages) UnmarshalJSON(data []byte) error {
	// validateValue has already rejected duplicate names, so skip the cost of checking again.
	in := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(true))
	begin, err := in.ReadToken()
	switch {
	case err != nil:
		return err
	// The JSON value is null.
	case begin.Kind() == 'n':
		*p = nil
		return nil
	case begin.Kind() != '{':
		return errors.New("the packages are not an object")
	}

	text := string(data)
	all := make([]installed, 0, len(data)/32)
	for in.PeekKind() != '}' {
		pkg, err := readPackage(in, text)
		if err != nil {
			return err
		}

		all = append(all, pkg)
	}

	slices.SortFunc(all, func(a, b installed) int { return strings.Compare(a.name, b.name) })

	// Most hosts have the same packages, so intern the entries to save memory.
	*p = make(Packages, len(all))
	for i, pkg := range all {
		(*p)[i] = unique.Make(pkg)
	}

	return nil
}

// readPackage reads one member of the packages object: a name and its versions. text is the decoder's whole input.
func readPackage(in *jsontext.Decoder, text string) (installed, error) {
	var texts [2]string // name, versions
	for i := range texts {
		quoted, err := in.ReadValue()
		if err != nil {
			return installed{}, err
		}

		if quoted.Kind() != '"' {
			return installed{}, fmt.Errorf("the version of the package %.40q is not a string", texts[0])
		}

		// A part of the input needs no allocation. Interning copies the few that are new.
		end := int(in.InputOffset())
		texts[i] = text[end-len(quoted)+1 : end-1]
		if bytes.ContainsRune(quoted, '\\') {
			unquoted, _ := jsontext.AppendUnquote(nil, quoted) // the decoder has validated it
			texts[i] = string(unquoted)
		}

		if !isShortText(texts[i]) {
			return installed{}, fmt.Errorf("the package %.40q is too long or has control characters", texts[0])
		}
	}

	return installed{texts[0], texts[1]}, nil
}

// PackagesOf returns the packages that a host has last reported.
func PackagesOf(r state.Reader, hostID string) Packages {
	if p := decoded[Packages](r, hostID, model.DocumentPackages); p != nil {
		return *p
	}

	return nil
}

func (p Packages) search(name string) (int, bool) {
	return slices.BinarySearchFunc(p, name, func(h unique.Handle[installed], name string) int {
		return strings.Compare(h.Value().name, name)
	})
}

// Matching returns the packages whose names match a pattern of path.Match. Long names and patterns can take
// seconds, so it calls state.StopIfDone with ctx for each name.
func (p Packages) Matching(ctx context.Context, pattern string) (found Packages) {
	prefix := pattern[:strings.IndexAny(pattern+"*", `*?[\`)]
	for i, _ := p.search(prefix); i < len(p) && strings.HasPrefix(p[i].Value().name, prefix); i++ {
		state.StopIfDone(ctx)
		if ok, _ := path.Match(pattern, p[i].Value().name); ok {
			found = append(found, p[i])
		}
	}

	return found
}

// PackagesIn returns the packages in a host's document of packages, which may be nil.
func PackagesIn(r state.Reader, d *model.DocumentRow) Packages {
	if d != nil {
		if p := decodedRow[Packages](r, d); p != nil {
			return *p
		}
	}

	return nil
}

// Versions returns the installed versions of a package, or nil.
func (p Packages) Versions(name string) []string {
	i, ok := p.search(name)
	if !ok {
		return nil
	}

	return strings.Fields(p[i].Value().versions)
}

// All yields the name and version of each package.
func (p Packages) All() iter.Seq2[string, string] {
	return func(yield func(name, version string) bool) {
		for _, h := range p {
			for version := range strings.FieldsSeq(h.Value().versions) {
				if !yield(h.Value().name, version) {
					return
				}
			}
		}
	}
}

// PackageDates holds the times at which a host first reported a package, and first reported its current version.
type PackageDates struct {
	Installed time.Time `json:"installed"`
	Changed   time.Time `json:"changed"`
}

// DatesOfPackages returns the time of a host's first report of packages, and the dates of those that have changed
// since. The dates outlast the versions of the document.
func DatesOfPackages(r state.Reader, hostID string) (first time.Time, changed map[string]PackageDates) {
	d, ok := Get(r, hostID, model.DocumentPackages)
	if !ok {
		return first, nil
	}

	h, ok := state.Get[model.DocumentHistory](r, d.History)
	if !ok {
		return d.Latest.At, nil
	}

	if dates, err := state.DecodedContent[map[string]PackageDates](r, d.OrgID, h.Dates); err == nil {
		changed = *dates
	}

	return h.First, changed
}

// putPackageDates compares after, a host's new package list, with the stored one. It stores when each package was
// installed and last changed, and returns the digest of these dates. Packages that have not changed since the host's
// first report get no entry. Call it before writing d, because it reads the previous list from tx.
func putPackageDates(tx *state.Tx, d *model.DocumentRow, after Packages) (string, error) {
	before := PackagesOf(tx, d.HostID)
	firstReport, known := DatesOfPackages(tx, d.HostID)
	next := map[string]PackageDates{}
	for _, entry := range after { // not All, which repeats a package for each of its versions
		name := entry.Value().name
		dates, dated := known[name]
		switch old := before.Versions(name); {
		case old == nil:
			next[name] = PackageDates{Installed: tx.Now(), Changed: tx.Now()}
		// A package without an entry has been there since the first report.
		case !slices.Equal(old, after.Versions(name)):
			next[name] = PackageDates{Installed: cmp.Or(dates.Installed, firstReport), Changed: tx.Now()}
		case dated:
			next[name] = dates
		}
	}

	content, err := json.Marshal(next)
	if err != nil {
		return "", err
	}

	return state.PutContent(tx, d.OrgID, content)
}

// recordPackageChanges updates the dates in history for value, a host's new package list, and adds the differences to
// the host's timeline. Call it before writing d.
func recordPackageChanges(
	tx *state.Tx, d *model.DocumentRow, history *model.DocumentHistory, value []byte,
) (err error) {
	var after Packages
	if err := after.UnmarshalJSON(value); err != nil {
		return err
	}

	if history.Dates, err = putPackageDates(tx, d, after); err != nil {
		return err
	}

	changes := describePackageChanges(PackagesOf(tx, d.HostID), after)
	if len(changes) == 0 {
		return nil
	}

	const maxNamed = 8 // about as many as fit in a record's message
	return notify.AddHistory(tx,
		model.HistoryRecord{HostID: d.HostID, Kind: model.HistoryPackage, Message: model.FirstNames(changes, maxNamed)})
}

// describePackageChanges returns a phrase for each package that differs, such as "installed htop 3.2".
func describePackageChanges(before, after Packages) (changes []string) {
	for _, entry := range after {
		name := entry.Value().name
		if i, ok := before.search(name); !ok {
			changes = append(changes, "installed "+name+" "+entry.Value().versions)
		} else if before[i] != entry {
			changes = append(changes, "changed "+name+" "+before[i].Value().versions+" -> "+entry.Value().versions)
		}
	}

	for _, entry := range before {
		if _, ok := after.search(entry.Value().name); !ok {
			changes = append(changes, "removed "+entry.Value().name)
		}
	}

	return changes
}

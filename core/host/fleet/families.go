package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/typo"
)

// namedField returns the field (how to read and compare a host's values) for a selector key that consists of a family
// and a name, such as label.tier or fact.cpus. It returns an error if the name looks like a typo or belongs to a secret
// setting. When a host has not reported the data, the field calls noteMissing, so that callers can tell missing data
// from a mismatch.
func (m *matcher) namedField(family, name string) (f *field, err error) {
	f = &field{key: family + "." + model.QuoteWord(name), versions: strings.Contains(strings.ToLower(name), "version")}
	switch family {
	case keyLabel:
		f.values = func(h *Host, list []string) []string {
			if value, ok := h.Summary.Labels[name]; ok {
				return append(list, value)
			}

			return list
		}

		err = m.checkSpelling(family, name)
	case keyFact:
		// Facts are what an agent reports about its machine. Some have aliases.
		canonical, known := inventory.FactName(name)
		f.values = single(func(h *Host) string {
			value := h.fact(canonical, m.own.Now())
			m.noteMissing(value == "" && h.facts == nil, "their facts")
			return value
		})

		f.versions = canonical == "osVersion" || canonical == "kernel"
		if slices.Contains([]string{"cpus", "memoryBytes", "swapBytes", "uptime"}, canonical) {
			f.numbers = true
			f.normalize = func(text string) (string, error) {
				if _, ok := number(text); !ok {
					return "", fmt.Errorf("%s is a number: specify digits without a unit, not %.80q", f.key, text)
				}

				return text, nil
			}
		}

		// An unknown fact that no host has is probably a typo. Only the caller's own selector is rejected for that, not the
		// stored selector of a role.
		if !known && m.isFromCaller() && !m.someHostHas(family, name) {
			err = unknown(family, name, m.knownNames(family))
		}
	case keyPackage:
		m.packageField(f, name)
	case keyDocument:
		f.values = func(h *Host, list []string) []string { return append(list, m.documentValues(h, name)...) }
		err = m.checkSpelling(family, name)
	case keySetting:
		f.values, err = m.settingValues(name)
	}

	return f, err
}

// packageField sets up f for the selector key package.NAME. Its values are the installed versions of the package, which
// are compared by the rules of each host's OS family. It warns if no host has the package, or if hosts have not
// reported their packages yet.
func (m *matcher) packageField(f *field, name string) {
	versions := func(h *Host) []string {
		return m.orSourceVersions(inventory.PackagesIn(m.own, h.packages).Versions(name), h, name)
	}

	installed := func(h *Host) bool { return versions(h) != nil }
	if m.isFromCaller() && !slices.ContainsFunc(m.hosts, installed) {
		m.warn(fmt.Sprintf("no host has the package %.80q", name))
	}

	f.versions = true
	f.values = func(h *Host, list []string) []string {
		m.noteMissing(h.packages == nil, "their packages")

		// A host without a machine has nothing to report, so it causes no warning.
		if h.machine != nil && h.packages == nil {
			m.warn("some hosts have not reported their packages yet: -document:packages selects them")
		}

		return append(list, versions(h)...)
	}

	f.compare = func(h *Host, have, given string) int { return version.Installed(h.osFamily, have, given) }
	f.normalize = func(text string) (string, error) {
		if !beginsWithDigit(text) {
			return "", fmt.Errorf("%.80q is not a version like 3.0.2; package:%s selects hosts with any version", text, name)
		}

		return text, nil
	}
}

// documentValues returns the values at name, which has the form COMMAND.PATH, in the document that an inventory command
// produced on a host. A plugin's document may contain secrets, so it is searched only if the caller may see the host's
// secrets.
func (m *matcher) documentValues(h *Host, name string) []string {
	for _, d := range slices.Backward(h.documents) { // the longer of two commands like "a" and "a.b" comes first
		path, ok := cutName(name, d.Command)
		switch {
		case !ok || d.Latest.Version == 0:
		case !inventory.Native(d.Command) && !m.access.Secrets(h.profile.environment, h.Summary.UUID):
			m.warn("documents of plugins match only on hosts whose secrets you may see")
		case m.spend(d.Latest.Size):
			return inventory.Values(m.own, d.HostID, d.Command, path)
		}
	}

	m.noteMissing(true, "the document")
	return nil
}

// cutName reports whether a dotted path is a name or begins with it, and returns the rest.
func cutName(path, name string) (rest string, ok bool) {
	if rest, ok = strings.CutPrefix(path, name); !ok || rest == "" {
		return "", ok
	}

	return strings.CutPrefix(rest, ".")
}

// namesIn returns a function that lists the names a host has in a family, such as the keys of its labels or the names
// of its packages.
func (m *matcher) namesIn(family string) valuesFunc {
	switch family {
	case keySetting:
		return m.settingKeys()
	case keyLabel:
		return func(h *Host, list []string) []string { return slices.AppendSeq(list, maps.Keys(h.Summary.Labels)) }
	case keyFact:
		return appendFactNames
	case keyPackage:
		return m.appendPackageNames
	case keyDocument:
		return appendDocumentNames
	}

	return func(_ *Host, list []string) []string { return list }
}

// appendFactNames appends the names of a host's facts, and of its machine's properties, which selectors treat as facts.
func appendFactNames(h *Host, list []string) []string {
	list = slices.AppendSeq(list, maps.Keys(h.facts))
	if h.machine != nil {
		for _, p := range h.machine.Properties {
			list = append(list, p.Key)
		}
	}

	return list
}

// appendPackageNames appends the names of a host's installed packages.
func (m *matcher) appendPackageNames(h *Host, list []string) []string {
	m.noteMissing(h.packages == nil, "their packages")
	for name := range inventory.PackagesIn(m.own, h.packages).All() {
		list = append(list, name)
	}

	return list
}

// appendDocumentNames appends the inventory commands for which a host has reported a document.
func appendDocumentNames(h *Host, list []string) []string {
	for _, d := range h.documents {
		if d.Latest.Version > 0 {
			list = append(list, d.Command)
		}
	}

	return list
}

// knownNames returns the names in a family that the caller can know of.
func (m *matcher) knownNames(family string) []string {
	switch family {
	case keyFact:
		return inventory.FactNames()
	case keySetting:
		return append(m.declaredKeys(), m.distinct(m.namesIn(family))...)
	}

	return m.distinct(m.namesIn(family))
}

// someHostHas reports whether a readable host has the name in a family, such as a label with that key. A dotted path
// also matches the name that it begins with.
func (m *matcher) someHostHas(family, path string) bool {
	return slices.ContainsFunc(m.hosts, m.anyValue(&field{values: m.namesIn(family)}, func(_ *Host, name string) bool {
		rest, ok := cutName(path, name)
		return ok && (rest == "" || family == keySetting || family == keyDocument)
	}))
}

// checkSpelling returns an error if no host has the given label or document and its name is close to one that exists.
// If nothing is similar, it only warns, because -label.hold:yes must work while no host has that label.
func (m *matcher) checkSpelling(family, name string) error {
	if !m.isFromCaller() || m.someHostHas(family, name) {
		return nil
	}

	if family == keyDocument {
		name, _, _ = strings.Cut(name, ".")
	}

	for _, known := range m.knownNames(family) {
		if m.spend(len(name)*len(known)) && (strings.EqualFold(name, known) || typo.Likely(name, known)) {
			return fmt.Errorf("no host has the %s %.80q: did you mean %q?", family, name, known)
		}
	}

	warning := fmt.Sprintf("no host has the %s %.80q", family, name)

	// People who know kubectl write role=web, which compares a label, when they mean role:web.
	builtInKeys := []string{keyRole, keyEnvironment, keyApplication, keyName, keyState, keyOS}
	if family == keyLabel && slices.Contains(builtInKeys, canonicalKey(name)) {
		warning += fmt.Sprintf(": to select hosts by their %s, write %s:VALUE with a colon", canonicalKey(name), name)
	}

	m.warn(warning)
	return nil
}

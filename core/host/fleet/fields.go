package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The keys of selectors.
const (
	keyName         = "name"
	keyID           = "id"
	keyAddress      = "address"
	keyState        = "state"
	keyReason       = "reason"
	keyEnvironment  = "environment"
	keyApplication  = "application"
	keyOS           = "os"
	keyPlatform     = "platform"
	keyDistribution = "distribution"
	keyHostgroup    = "hostgroup"
	keyRole         = "role"
	keyAgent        = "agent"
	keyAgentVersion = "agent.version"
	keyDrift        = "drift"
	keyUpdates      = "updates"
	keyReboot       = "reboot"
	keyMode         = "mode"
	keyCVE          = "cve"
	keyVulns        = "vulns"
	keyLabel        = "label"
	keySetting      = "setting"
	keyFact         = "fact"
	keyPackage      = "package"
	keyDocument     = "document"
)

// plainKeys returns the selector keys that are not followed by a dot and a name.
func plainKeys() []string {
	return []string{
		keyState, keyEnvironment, keyApplication, keyName, keyID, keyAddress, keyOS,
		keyPlatform, keyDistribution, keyHostgroup, keyRole,
		keyAgent, keyAgentVersion, keyDrift, keyReason, keyUpdates, keyReboot, keyMode, keyCVE, keyVulns,
	}
}

// families returns the keys that are followed by a dot and a name.
func families() []string { return []string{keyLabel, keySetting, keyFact, keyPackage, keyDocument} }

// canonicalKey returns the key that an alias stands for.
func canonicalKey(key string) string {
	key = strings.ToLower(key)
	switch key {
	case "env":
		return keyEnvironment
	case "app":
		return keyApplication
	case "system":
		return keyOS
	case "status":
		return keyState
	case "host":
		return keyName
	case "uuid":
		return keyID
	case "ip":
		return keyAddress
	case "doc":
		return keyDocument
	case "pkg":
		return keyPackage
	}

	return key
}

// valuesFunc appends values of a host to a list.
type valuesFunc func(h *Host, list []string) []string

// A field defines what a selector key means: how to get a host's values, and how to compare them. Only key and values
// are required.
type field struct {
	key    string
	values valuesFunc
	// synonyms match like values, but are not counted in groups and facets.
	synonyms valuesFunc
	// choices returns all possible values, if there is a fixed list.
	choices func() []string
	// normalize validates a value in a selector and returns its canonical form.
	normalize func(given string) (string, error)
	// compare replaces the default equality and order.
	compare func(h *Host, have, given string) int
	// exact makes equality case-sensitive.
	exact bool
	// versions means that 9.10 is greater than 9.9, and numbers that it is less. If neither is set, a comparison for which
	// that matters records a doubt.
	versions, numbers bool
}

// single adapts a function that returns one value to a valuesFunc. An empty string means no value.
func single(value func(h *Host) string) valuesFunc {
	return func(h *Host, list []string) []string {
		if v := value(h); v != "" {
			return append(list, v)
		}

		return list
	}
}

// field returns the field for a selector key. For an unknown key, the error suggests a similar one.
func (m *matcher) field(key string) (*field, error) {
	m.noteKey(key)
	if f := cmp.Or(m.hostField(canonicalKey(key)), m.objectField(canonicalKey(key))); f != nil {
		return f, nil
	}

	family, name, dotted := strings.Cut(key, ".")
	family = canonicalKey(family)
	switch {
	case family == keyRole:
		return nil, fmt.Errorf("a role can only be selected: write %s:NAME", keyRole)
	case family == keyCVE:
		return nil, fmt.Errorf("a vulnerability can only be selected: write %s:ID", keyCVE)
	case family == keyVulns && !dotted:
		return m.vulnsField()
	case !slices.Contains(families(), family):
		return nil, m.unknownKey(key)
	case !dotted:
		return &field{key: family, values: m.namesIn(family)}, nil
	case name == "" || strings.ContainsAny(name, "*?"):
		return nil, fmt.Errorf("%.80q needs a name without wildcards after the dot; %s:PATTERN matches names", key, family)
	}

	return m.namedField(family, name)
}

// unknownKey returns the error for an unknown selector key. It suggests a label, setting or fact with that name, or
// else a similar key.
func (m *matcher) unknownKey(key string) error {
	for _, family := range []string{keyLabel, keySetting, keyFact} {
		if slices.Contains(m.knownNames(family), key) {
			return fmt.Errorf("there is no key %.80q: did you mean %q?", key, family+"."+key)
		}
	}

	if family, name, dotted := strings.Cut(key, "."); dotted && nearest(family, families()) != "" {
		return fmt.Errorf("there is no key %.80q: did you mean %.80q?", key, nearest(family, families())+"."+name)
	}

	known := slices.Concat(plainKeys(), families())
	if short := []string{"env", "app"}; nearest(key, short) != "" {
		known = append(known, short...)
	}

	return unknown("key", key, known)
}

// hostField returns the field (how to read and compare a host's values) for a selector key that describes the host
// itself, such as its name, state or agent. The key must come from canonicalKey. A field's synonyms are additional
// values that match, but are not counted in groups. It returns nil for any other key.
func (m *matcher) hostField(key string) *field {
	f := &field{key: key}
	switch key {
	case keyName:
		f.values = single(func(h *Host) string { return h.Summary.Name })
		f.exact = true
	case keyID:
		f.values = single(func(h *Host) string { return h.Summary.UUID })
		f.exact = true
		f.normalize = func(resourceID string) (string, error) { return strings.ToUpper(resourceID), nil }
	case keyAddress:
		f.values = func(h *Host, list []string) []string {
			m.noteMissing(h.machine != nil && len(h.addresses) == 0, "their addresses")
			return append(list, h.addresses...)
		}
	case keyReason:
		f.values = single(func(h *Host) string { return h.Summary.Reason })
	case keyOS:
		f.values = single(func(h *Host) string {
			m.noteMissing(h.Summary.OS == "", "their facts")
			return h.Summary.OS
		})

		// The name alone matches every version of the operating system.
		f.synonyms = single(func(h *Host) string {
			name, _, _ := strings.Cut(h.Summary.OS, " ")
			return name
		})
	case keyState:
		f.values = single(func(h *Host) string { return string(h.Summary.Status) })
		f.choices = stateWords
		lower := memoize(strings.ToLower)
		f.synonyms = single(func(h *Host) string { return lower(string(h.Summary.State)) })
		f.normalize = func(word string) (string, error) { return strings.NewReplacer("_", "-", " ", "-").Replace(word), nil }
	case keyAgent:
		// The value is the agent's connection state. Its version matches too, as a synonym.
		f.values = single(func(h *Host) string { return h.Summary.Agent })
		f.normalize = m.agentWord
		f.versions = true
		f.synonyms = single(func(h *Host) string { return h.Summary.AgentVersion })
	case keyMode:
		f.values = single(func(h *Host) string { return string(model.ModeOf(h.Summary.Observed)) })
		f.choices = func() []string { return []string{string(model.ModeManaged), string(model.ModeObserved)} }
	case keyUpdates:
		return m.updatesField()
	case keyReboot:
		return m.rebootField()
	case keyAgentVersion:
		f.values = single(func(h *Host) string { return h.Summary.AgentVersion })
		f.versions = true
	case keyDrift:
		resourceID := m.resourceIDs()
		f.values = func(h *Host, list []string) []string {
			for _, c := range h.drift {
				list = append(list, resourceID(c))
			}

			return list
		}

		// Drift also matches by resource name, and by the number of drifted resources.
		f.synonyms = func(h *Host, list []string) []string {
			for _, c := range h.drift {
				list = append(list, c.Name)
			}

			if len(h.drift) > 0 {
				list = append(list, strconv.Itoa(len(h.drift)))
			}

			return list
		}
	default:
		return nil
	}

	return f
}

// objectField returns the field (how to read and compare a host's values) for a selector key that names an object that
// hosts refer to: an environment, application, platform, distribution or host group. It returns nil for any other key.
// The field's choices are limited to the names that the caller can see, so that error messages and suggestions don't
// reveal others. Host groups belong to the organization, so they match only for callers who can read it.
func (m *matcher) objectField(key string) *field {
	f := &field{key: key}
	switch key {
	case keyEnvironment:
		f.values = single(func(h *Host) string { return h.Summary.Environment })
		f.choices = func() (names []string) {
			// A caller who may read a host but not its environment still knows the environment's name from the host.
			if !m.access.Complete {
				names = m.distinct(f.values)
			}

			for _, env := range lookup.All[model.EnvironmentRow](m.shared, m.orgID) {
				if m.access.Read(env.ID, "") || !m.isFromCaller() { // the author of a role may see more
					names = append(names, env.Name)
				}
			}

			return names
		}
	case keyApplication:
		f.values = func(h *Host, list []string) []string { return append(list, h.Summary.Applications...) }
		f.choices = func() []string { return objectNames[model.ApplicationRow](m, f.values) }
	case keyPlatform:
		f.values = single(func(h *Host) string { return h.Summary.Platform })
		f.choices = func() []string { return objectNames[model.PlatformRow](m, f.values) }
	case keyDistribution:
		f.values = single(func(h *Host) string { return h.Summary.Distribution })
		f.choices = func() []string { return objectNames[model.DistributionRow](m, f.values) }
	case keyHostgroup:
		// Two empty IDs ask about the organization itself.
		visible := m.access.Read("", "")
		f.values = func(h *Host, list []string) []string {
			if visible {
				return append(list, h.names.hostgroups...)
			}

			return list
		}

		f.choices = func() []string { return objectNames[model.HostgroupRow](m, nil) }
	default:
		return nil
	}

	return f
}

// objectNames returns the names of the organization's objects of type T. A caller who cannot read the organization gets
// only the names that shown yields for the readable hosts, or none if shown is nil.
func objectNames[T any, P interface {
	*T
	state.Row
	Base() *model.Object
}](m *matcher, shown valuesFunc) (names []string) {
	switch {
	case m.access.Read("", ""):
		for _, row := range lookup.All[T, P](m.shared, m.orgID) {
			names = append(names, P(row).Base().Name)
		}
	case shown != nil:
		names = m.distinct(shown)
	}

	return names
}

// distinct returns the sorted values that the readable hosts have.
func (m *matcher) distinct(values valuesFunc) []string {
	return slices.Sorted(maps.Keys(m.count(values, m.hosts)))
}

func stateWords() []string {
	words := []string{"ready", "error", "defined", "provisioning"}
	for _, status := range model.HostStatuses() {
		words = append(words, string(status))
	}

	return words
}

// agentWord validates a value of the selector key agent, which is a connection state or a version.
func (m *matcher) agentWord(word string) (string, error) {
	switch strings.ToLower(word) {
	case agentOnline, "up", "connected":
		return agentOnline, nil
	case agentOffline, "down", "disconnected":
		return agentOffline, nil
	case agentNone:
		return agentNone, nil
	}

	if !m.isFromCaller() || beginsWithDigit(strings.TrimPrefix(word, "v")) ||
		slices.Contains(m.distinct(m.hostField(keyAgentVersion).values), word) {
		return word, nil
	}

	return "", unknown("agent state or version", word, []string{agentOnline, agentOffline, agentNone})
}

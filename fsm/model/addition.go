package model

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/internal/exactjson"
)

// IsAddition reports whether the setting extends the inherited value instead of replacing it.
func (s *Setting) IsAddition() bool { return s.Add != nil && *s.Add }

// IsComposed reports whether the setting's value is put together on each host, from references or additions.
func (s *SettingRow) IsComposed() bool { return s.Add || len(s.References) > 0 }

// validateAddition returns an Invalid error if the setting is an addition that could never be combined.
func (s *Setting) validateAddition() error {
	if !s.IsAddition() {
		return nil
	}

	if s.Link+s.Property+s.Hosts+s.Sealed != "" || len(s.Value) == 0 {
		return Errorf(Invalid, "setting %q: an addition requires a list or a map as its value: "+
			"use !ref within it, or set add to false", s.Key)
	}

	if CollectionKind(s.Value) == "" {
		// Only a small number is repeated, because any other value might be a secret.
		example := "VALUE"
		if number, err := strconv.ParseUint(string(bytes.Trim(s.Value, `"`)), 10, 16); err == nil {
			example = strconv.FormatUint(number, 10)
		}

		return Errorf(Invalid, "setting %q: !add requires a list or a map: write !add [%s]", s.Key, example)
	}

	entries, conflict := Layer{Title: "the addition", Value: s.Value}.entries(s.Key)
	if conflict != nil {
		return Errorf(Invalid, "%v", conflict)
	}

	isSeen := map[string]bool{}
	for _, entry := range entries {
		if entry.HasName && isSeen[entry.id()] {
			return Errorf(Invalid, "setting %q: the addition has two items named %.80q: rename one", s.Key, entry.Name)
		}

		isSeen[entry.id()] = true
	}

	return nil
}

// SecretInAddition is the message for an addition with a literal secret.
const SecretInAddition = "an addition can't contain a secret: make it a setting of its own, and use !ref"

// IsWrittenIn reports whether a value contains a secret itself, rather than through references. Such a value must not
// be combined with others, because the result would confirm a guess.
func (s *Secrecy) IsWrittenIn(value json.RawMessage) bool {
	// Without references, the keys of a secret map are hidden too.
	_, _, _, hasReferences := cutReference(value)
	return s.HasLiteralSecret(value) || (!hasReferences && s.IsUnmasked(value))
}

// The results of CollectionKind.
const (
	CollectionList = "list"
	CollectionMap  = "map"
)

// CollectionKind returns whether a JSON value is a list or a map, or "" if it is neither. A reference is not a map.
func CollectionKind(value json.RawMessage) string {
	value = bytes.TrimSpace(value)
	if bytes.HasPrefix(value, []byte("[")) {
		return CollectionList
	}

	before, _, _, hasReference := cutReference(value)
	if bytes.HasPrefix(value, []byte("{")) && (!hasReference || len(before) > 0) {
		return CollectionMap
	}

	return ""
}

// Layer is one of the values that Combine puts together.
type Layer struct {
	Title string // names the owner in messages, such as "role shop"
	Role  string // the owner's name if it is a role
	Rank  int    // equal for the roles with one priority, which must agree
	Add   bool
	Value json.RawMessage // as it is written, with its references
}

// Combination is the result of Combine.
type Combination struct {
	Value   json.RawMessage
	Entries []LayerEntry // in the order of Value
	// Remainders has, for each layer in which a higher one has replaced entries, a value with its other entries.
	Remainders map[int]json.RawMessage
}

// LayerEntry is an item of a list or a field of a map.
type LayerEntry struct {
	Name    string // the key in a map, or the field "name" of an item
	HasName bool
	Value   json.RawMessage
	Layer   int // index of the layer that it comes from

	canonical string // equal for equal values
}

// id returns a string that is equal for entries that take the same place in a combination.
func (e LayerEntry) id() string {
	if e.HasName {
		return "name " + e.Name
	}

	return "value " + e.canonical
}

// SettingConflict says why settings with one key can't apply together.
type SettingConflict struct {
	Reason string
	Advice string
	Layer  int // index of the layer at fault, if the settings were combined
}

// Error returns the reason and the advice.
func (c *SettingConflict) Error() string { return c.Reason + ": " + c.Advice }

// Combine puts the values of a key together. layers starts with the lowest precedence, must not be empty, and has only
// additions after its first element. An entry with a name replaces a lower one with that name in its place, and any
// other item is appended unless a lower layer has it.
func Combine(key string, layers []Layer) (Combination, *SettingConflict) {
	written, conflict := entriesOfLayers(key, layers)
	if conflict != nil {
		return Combination{}, conflict
	}

	var entries []LayerEntry
	positions := map[string]int{}
	lastLayer := map[string]int{} // the highest layer so far that has the entry, even if it only repeats it
	for _, entry := range slices.Concat(written...) {
		id := entry.id()
		position, exists := positions[id]
		previous := layers[lastLayer[id]]
		lastLayer[id] = entry.Layer

		switch {
		case !exists || entries[position].Layer == entry.Layer:
			positions[id] = len(entries)
			entries = append(entries, entry)
		case entries[position].canonical == entry.canonical:
		case previous.Rank == layers[entry.Layer].Rank:
			reason := fmt.Sprintf("the roles %s and %s add different items named %.80q to %q",
				previous.Role, layers[entry.Layer].Role, entry.Name, key)
			return Combination{}, &SettingConflict{Reason: reason, Advice: "rename one", Layer: entry.Layer}
		default:
			entries[position] = entry
		}
	}

	kind := CollectionKind(layers[0].Value)
	result := Combination{Value: joinEntries(kind, entries), Entries: entries, Remainders: map[int]json.RawMessage{}}
	isReplaced := func(entry LayerEntry) bool {
		current := entries[positions[entry.id()]]
		return current.Layer != entry.Layer && current.canonical != entry.canonical
	}

	for i, own := range written {
		if slices.ContainsFunc(own, isReplaced) {
			result.Remainders[i] = joinEntries(kind, slices.DeleteFunc(own, isReplaced))
		}
	}

	return result, nil
}

// entriesOfLayers returns the entries of each layer, if all layers are lists or all are maps.
func entriesOfLayers(key string, layers []Layer) ([][]LayerEntry, *SettingConflict) {
	first := layers[0]
	kind := CollectionKind(first.Value)
	written := make([][]LayerEntry, len(layers))
	for i, layer := range layers {
		if own := CollectionKind(layer.Value); own != kind {
			verb := "sets"
			if first.Add {
				verb = "adds"
			}

			reason := fmt.Sprintf("%s adds a %s to %q, but %s %s a %s", layer.Title, own, key, first.Title, verb, kind)
			return nil, &SettingConflict{Reason: reason, Advice: "use the same type", Layer: i}
		}

		entries, conflict := layer.entries(key)
		if conflict != nil {
			conflict.Layer = i
			return nil, conflict
		}

		for j := range entries {
			entries[j].Layer = i
		}

		written[i] = entries
	}

	return written, nil
}

// entries splits the layer's value. The entries keep their spelling, and so do the references in them.
func (l Layer) entries(key string) (entries []LayerEntry, _ *SettingConflict) {
	kind := CollectionKind(l.Value)
	if kind == "" || !json.Valid(l.Value) {
		return nil, &SettingConflict{
			Reason: fmt.Sprintf("%s has neither a list nor a map in %q", l.Title, key),
			Advice: "write a list or a map",
		}
	}

	// The value is valid, so the decoder can't fail.
	decoder := json.NewDecoder(bytes.NewReader(l.Value))
	_, _ = decoder.Token()
	for decoder.More() {
		entry := LayerEntry{HasName: kind == CollectionMap}
		if kind == CollectionMap {
			token, _ := decoder.Token()
			entry.Name, _ = token.(string)
		}

		var decoded any
		_ = decoder.Decode(&entry.Value)
		_ = exactjson.Decode(entry.Value, &decoded)
		entry.canonical = string(ToJSON(decoded))

		isReference := entry.Name == ReferenceField
		if item, ok := decoded.(map[string]any); ok && kind == CollectionList && item["name"] != nil {
			entry.Name = keyOf(entry.Value)
			entry.HasName = true
			_, _, _, isReference = cutReference(ToJSON(item["name"]))
		}

		if isReference {
			return nil, &SettingConflict{
				Reason: fmt.Sprintf("%s has an item in %q whose name is a reference", l.Title, key),
				Advice: "write the name itself",
			}
		}

		entries = append(entries, entry)
	}

	return entries, nil
}

func joinEntries(kind string, entries []LayerEntry) json.RawMessage {
	parts := make([][]byte, len(entries))
	for i, entry := range entries {
		parts[i] = entry.Value
		if kind == CollectionMap {
			parts[i] = fmt.Appendf(nil, "%s:%s", ToJSON(entry.Name), entry.Value)
		}
	}

	content := bytes.Join(parts, []byte(","))
	if kind == CollectionMap {
		return fmt.Appendf(nil, "{%s}", content)
	}

	return fmt.Appendf(nil, "[%s]", content)
}

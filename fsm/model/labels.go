package model

import (
	"maps"
	"regexp"
	"slices"
)

const maxLabels = 64

// Labels describe a host with keys and values, like role=web.
type Labels map[string]string

// Validate returns an Invalid error if there are too many labels, or if a key or value is not a short word of letters,
// digits and limited punctuation. A value may also be empty.
func (l Labels) Validate() error {
	if len(l) == 0 {
		return nil
	}

	if len(l) > maxLabels {
		return Errorf(Invalid, "labels: there are %d: specify at most %d", len(l), maxLabels)
	}

	const rule = "specify up to 63 letters, digits and . _ / -, with a letter or digit at both ends"
	word := regexp.MustCompile(`^[A-Za-z0-9]([\w./-]{0,61}[A-Za-z0-9])?$`)
	for _, key := range slices.Sorted(maps.Keys(l)) {
		if !word.MatchString(key) {
			return Errorf(Invalid, "labels: the key %.80q is invalid: %s", key, rule)
		}

		if value := l[key]; value != "" && !word.MatchString(value) {
			return Errorf(Invalid, "labels: the value %.80q of %q is invalid: %s", value, key, rule)
		}
	}

	return nil
}

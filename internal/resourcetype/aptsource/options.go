package aptsource

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The options that a location may have. Those that weaken apt's checks without saying so in their name are not among
// them.
const (
	Architectures   = "arch"
	CheckValidUntil = "check-valid-until"
	SignedBy        = "signed-by"
	Trusted         = "trusted"
	Mirrors         = "mirrors" // the URL is a "mirrorlist" or a "metalink"
	Priority        = "priority"
)

// takeOptions parses the options in square brackets at the start of text, if there are any, into s.Options. It sorts
// them by name and returns the text after the brackets. Unknown, invalid and repeated options are errors.
func (s *Source) takeOptions(text string) (rest string, err error) {
	inner, bracket := strings.CutPrefix(text, "[")
	if !bracket {
		return text, nil
	}

	inner, rest, closed := strings.Cut(inner, "]")
	if !closed {
		return "", errors.New("the options of location have no end: close them with ]")
	}

	for _, word := range strings.Fields(inner) {
		name, value, _ := strings.Cut(word, "=")
		if slices.ContainsFunc(s.Options, func(o Option) bool { return o.Name == name }) {
			return "", fmt.Errorf("option %s of location is there twice: keep one", name)
		}

		if err := checkOption(name, value); err != nil {
			return "", err
		}

		s.Options = append(s.Options, Option{name, value})
	}

	slices.SortFunc(s.Options, func(a, b Option) int { return cmp.Compare(a.Name, b.Name) })
	return rest, nil
}

var (
	archForm        = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*$`)
	keyForm         = regexp.MustCompile(`^/[A-Za-z0-9._~+/-]+$`)
	fingerprintForm = regexp.MustCompile(`^[0-9A-F]{40}!?$`)
)

// checkOption returns an error unless name is a supported option and value is valid for it.
func checkOption(name, value string) error {
	switch name {
	case Trusted, CheckValidUntil:
		if value != "yes" && value != "no" {
			return fmt.Errorf("option %s of location is yes or no, not %q", name, value)
		}
	case Mirrors:
		if value != "mirrorlist" && value != "metalink" {
			return fmt.Errorf("option mirrors of location is mirrorlist or metalink, not %q", value)
		}
	case Priority:
		if n, err := strconv.Atoi(value); err != nil || n < 1 || n > 200 {
			return fmt.Errorf("option priority of location is a number from 1 to 200, not %q", value)
		}
	case Architectures:
		return checkArchitectures(value)
	case SignedBy:
		return checkSigningKeys(value)
	default:
		return fmt.Errorf("option %s of location is not known: use %s, %s, %s, %s, %s or %s",
			quote(name), Architectures, CheckValidUntil, Mirrors, Priority, SignedBy, Trusted)
	}

	return nil
}

// checkArchitectures checks the comma-separated value of the arch option.
func checkArchitectures(list string) error {
	for arch := range strings.SplitSeq(list, ",") {
		if !archForm.MatchString(arch) {
			return fmt.Errorf(
				"option arch of location: %q cannot be an architecture: write one such as amd64, more with commas", arch)
		}
	}

	return nil
}

// checkSigningKeys checks the comma-separated value of the signed-by option.
func checkSigningKeys(list string) error {
	for key := range strings.SplitSeq(list, ",") {
		isURL := strings.HasPrefix(key, "https://") && checkURL(key, false) == nil
		isFile := keyForm.MatchString(key) && path.Clean(key) == key
		if !isURL && !isFile && !fingerprintForm.MatchString(key) {
			return fmt.Errorf("option signed-by of location: %s is neither the absolute path of a key file nor a "+
				"fingerprint of 40 hexadecimal capitals nor an https URL", quote(key))
		}
	}

	return nil
}

// KeyFiles returns the file paths in the signed-by option.
func (s Source) KeyFiles() []string {
	var files []string
	for _, o := range s.Options {
		if o.Name != SignedBy {
			continue
		}

		for key := range strings.SplitSeq(o.Value, ",") {
			if strings.HasPrefix(key, "/") {
				files = append(files, key)
			}
		}
	}

	return files
}

// Option returns the value of an option, or "".
func (s Source) Option(name string) string {
	for _, o := range s.Options {
		if o.Name == name {
			return o.Value
		}
	}

	return ""
}

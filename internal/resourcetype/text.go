package resourcetype

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// maxLineLength is the size in bytes of the longest text that becomes part of a line in a file.
const maxLineLength = 16 << 10

// checkOneLine returns an error if a value could end the line into which it is written.
func checkOneLine(attribute string, values ...string) error {
	for _, value := range values {
		if strings.ContainsFunc(value, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }) {
			return about(attribute).errorf("%s contains a line break or another control character", attribute)
		}

		if len(value) > maxLineLength {
			return about(attribute).errorf("%s is longer than %d bytes", attribute, maxLineLength)
		}
	}

	return nil
}

// matchesWhole reports whether a pattern matches all of a string.
func matchesWhole(pattern, text string) bool {
	return regexp.MustCompile(`^(?:` + pattern + `)$`).MatchString(text)
}

// checkEditedFile checks the attributes that lines, blocks and INI keys share.
func checkEditedFile(path, owner, mode string, validate []string) error {
	if err := checkLogin(owner); err != nil {
		return about("owner").errorf("owner: the %w", err)
	}

	if mode != "" && !matchesWhole(`0?[4-7][0-7]{2}`, mode) {
		return about("mode").errorf(`mode must be three octal digits that let the owner read, such as "600"`)
	}

	if strings.Contains(path, "#") {
		return about("path").errorf("path cannot contain #")
	}

	if err := CheckValidator(validate); err != nil {
		return err
	}

	return checkPath("path", path)
}

// CheckValidator checks the command that validates a file before it is written. The command may be empty. Otherwise,
// one of its arguments must contain %s.
func CheckValidator(validate []string) error {
	if len(validate) > 0 && !strings.Contains(strings.Join(validate[1:], " "), "%s") {
		return about("validate").errorf(
			`validate needs an argument with %%s for the file to check, as in ["sshd", "-t", "-f", "%%s"]`)
	}

	return nil
}

// checkLogin returns an error unless user is empty or a valid login name.
func checkLogin(user string) error {
	if user != "" && (len(user) > 64 || !matchesWhole(`\w[\w.@-]*`, user)) {
		return about("user").errorf("user must be a login name: up to 64 letters, digits and _ . @ -")
	}

	return nil
}

// checkVariables checks the attribute environment.
func checkVariables(environment map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(environment)) {
		if !matchesWhole(`[A-Za-z_]\w*`, name) {
			return about("environment").errorf("environment: %.40q is not the name of a variable", name)
		}

		if err := checkOneLine(name, environment[name]); err != nil {
			return about("environment").errorf("environment: %w", err)
		}
	}

	return nil
}

package entries

import (
	"regexp"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// Files of the form KEY=value are often shell scripts, as in /etc/default. These patterns recognize the commands in
// them.
var (
	// shellTest matches a line that starts with a test in brackets. Headings can have spaces in their brackets too, as
	// in openssl.cnf, so the test must have an operator or an operand of the shell, or be followed by another command.
	shellTest = pattern.Lazy(`^\s*\[\[?\s+([-!"'$(\\` + "`" + `]|[^]]*\s([!=]?=|=~|-\w\w)\s|[^]]*]+\s*(&&|\|\|))`)
	// shellBlockStart matches the line that opens a condition, a loop or a function.
	shellBlockStart = pattern.Lazy(
		`(^|;)\s*(then|do)\s*(\s#.*)?$|^\s*case\s.*\sin\s*$|(&&|\|\||\(\))\s*\{\s*$`)
	shellBlockEnd = pattern.Lazy(`^\s*(fi|done|esac|})(\s|;|$)`)
	shellKeyword  = pattern.Lazy(`^\s*(if|elif|while|until|test)\s+[^=\s]`)
	shellName     = pattern.Lazy(`^[A-Za-z_]\w*$`)
)

// isShellCondition reports whether a line is a shell's condition, in which "=" compares.
func isShellCondition(line string) bool {
	return shellTest().MatchString(line) || shellKeyword().MatchString(line)
}

// shellOverrides returns the indexes of the lines that keep an edit of a key without a section from deciding its value
// in a shell. last is the index of the key's last plain assignment, or -1. That line is returned if it is conditional,
// and so are later commands that set or unset the variable.
func shellOverrides(lines []string, key string, last int) (indexes []int) {
	if !shellName().MatchString(key) {
		return nil
	}

	const commandStart = `(^|[;&|{)]|\b(then|else|do)\s)\s*`
	sets := regexp.MustCompile(commandStart + `(unset\s+(\S+\s+)*` + key + `(\s|;|$)|` +
		`((export|readonly|declare|typeset)\s+([^\s#]+\s+)*|(\w+=\S*\s+)*)` + key + `\+?=)`)
	quoted := regexp.MustCompile(`"[^"]*"|'[^']*'|\s#.*`)
	depth := 0
	for i, line := range lines {
		if _, isHeading := cutHeading(line); isHeading {
			break
		}

		switch {
		case isComment(line):
		case i == last && depth > 0, i > last && sets.MatchString(quoted.ReplaceAllString(line, "")):
			indexes = append(indexes, i)
		case shellBlockEnd().MatchString(line):
			depth = max(depth-1, 0)
		case shellBlockStart().MatchString(line) && !strings.HasPrefix(strings.TrimSpace(line), "elif"):
			depth++
		}
	}

	return indexes
}

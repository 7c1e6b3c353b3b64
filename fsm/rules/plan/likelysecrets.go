package plan

import (
	"bytes"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/fsm/rules/lookup"
)

// Patterns for what looks like a credential.
const (
	// secretFilePattern matches the paths of files that consist of credentials.
	secretFilePattern = `(?i)(shadow-?|htpasswd|pgpass|netrc|[._-]key|secrets?|token|password|credentials)$`

	// secretNamePattern matches the name of a setting whose value is probably secret, with the punctuation after it.
	secretNamePattern = `(?i)(passw|passphrase|requirepass|masterauth|secret|token|credential|authorization|` +
		`community|\bauth\b|(\b|_)(pass|pwd|psk)\b|key["']?\s*[=:]|(api|access|private)[_-]?key)[\w.-]*[\s"'=:>,(]*`

	// harmlessLinePattern matches lines that would be masked for no reason: switches, and nginx's directives for proxies.
	harmlessLinePattern = `(?i)^[\s#]*([\w.-]+[\s=:]+(yes|no|on|off|true|false);?\s*$|` +
		`(proxy|fastcgi|uwsgi|scgi|grpc)_pass\s+[^\s?]+\s*$)`

	// secretValuePattern matches password hashes, the login in a URL, and long random strings.
	secretValuePattern = `\$\w{1,8}\$[^\s:"']{8,}|[^\s/:@]*:[^\s/@]+@|[A-Za-z0-9+=]{32,}`
)

// MaskLikelySecrets makes Diff also mask what looks like a credential in the lines that only the machine has. Use it
// for a file that somebody else wrote, whose secrets Muster doesn't know. It is a guess that keeps most passwords out
// of logs and screens, so it doesn't replace the permission to read the file.
func (v *FileVersions) MaskLikelySecrets() { v.mask.guesses = true }

// likelySecretMask returns the function that implements MaskLikelySecrets for the content of a machine's file. It takes
// a line of the diff before and after the known secrets were masked.
func (v *FileVersions) likelySecretMask(onMachine []byte) func(line, masked string) string {
	if !v.mask.guesses {
		return func(_, masked string) string { return masked }
	}

	desired := map[string]bool{}
	for line := range strings.SplitSeq(string(v.desired.content), "\n") {
		desired[line] = true
	}

	isSecretPath := regexp.MustCompile(secretFilePattern).MatchString(v.Path)
	isAllSecret := isSecretPath || bytes.Contains(onMachine, []byte("PRIVATE KEY"))
	maskLine := newLineGuesser()
	return func(line, masked string) string {
		text := strings.TrimSuffix(masked, "\n")
		switch {
		case desired[strings.TrimSuffix(line, "\n")] || strings.TrimSpace(text) == "":
			return masked
		case isAllSecret:
			return lookup.MaskText + masked[len(text):]
		}

		return maskLine(text) + masked[len(text):]
	}
}

// newLineGuesser returns a function that masks the parts of one line that look like credentials.
func newLineGuesser() func(line string) string {
	secretName := regexp.MustCompile(secretNamePattern)
	harmlessLine := regexp.MustCompile(harmlessLinePattern)
	secretValue := regexp.MustCompile(secretValuePattern)
	return func(line string) string {
		if at := secretName.FindStringIndex(line); at != nil && at[1] < len(line) && !harmlessLine.MatchString(line) {
			line = line[:at[1]] + lookup.MaskText
		}

		return secretValue.ReplaceAllLiteralString(line, lookup.MaskText)
	}
}

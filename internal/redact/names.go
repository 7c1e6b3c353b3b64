package redact

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/internal/pattern"
)

// secretWords is the list of words that make a name look secret. "pass" needs a prefix because of nginx's proxy_pass.
//
// The guesses below differ in where a name must have the word, and add the words that mean a secret only in their kind
// of text. For example, "session" is a credential in a header, but starts harmless lines in PAM's files.
const secretWords = "password|passwd|passphrase|token|secret|requirepass|masterauth|" +
	"secretkey|privatekey|apikey|accesskey|licensekey|authkey|" +
	"dbpass|rootpass|adminpass|userpass|authpass|smtppass"

// suspectWords adds words that are reason enough to mask a value, but not to warn about it.
const suspectWords = secretWords + "|passw|credential|authorization"

// IsSecretName reports whether a name ends with a secret word, as db_password does and password_length doesn't. It is
// the most precise guess. Like the others, it ignores case and separators.
func IsSecretName(name string) bool {
	return hasWord(name, strings.HasSuffix, secretWords) || strings.EqualFold(name, "pass")
}

// IsSecretHeader reports whether the name of an HTTP header or query parameter suggests that it carries credentials.
func IsSecretHeader(name string) bool {
	return hasWord(name, strings.Contains, suspectWords+"|cookie|session|xauth") ||
		hasWord(name, strings.EqualFold, "auth|key|sig|signature|sid|pw|pwd|pass")
}

// IsSecretField is IsSecretName for a field of a stored document, which may also hold a hash or key material.
func IsSecretField(name string) bool {
	// These fields of our own only sound secret: they are a user name and a schema.
	if slices.Contains([]string{"accessKey", "wasSecret"}, name) {
		return false
	}

	return IsSecretName(strings.TrimSuffix(strings.ToLower(name), "hash")) ||
		hasWord(name, strings.EqualFold, "seed|sealed|cipher")
}

// IsSuspectField is a broader IsSecretField for dumps that leave the cluster, where masking too much does no harm.
func IsSuspectField(name string) bool {
	return IsSecretField(name) || hasWord(name, strings.Contains, "password|secret|hash|private")
}

// hasWord reports whether a name, in lowercase and without separators, matches one of the words.
func hasWord(name string, matches func(name, word string) bool, words string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune("-_. ", r) }
	name = strings.Join(strings.FieldsFunc(strings.ToLower(name), isSeparator), "")
	for word := range strings.SplitSeq(words, "|") {
		if matches(name, word) {
			return true
		}
	}

	return false
}

// withWords is like pattern.Lazy, and replaces WORDS in the expression with words. They also match spellings such as
// API_KEY and db-pass.
func withWords(words, expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp {
		spellings := strings.NewReplacer("key", "[_-]?key", "pass", "[_-]?pass").Replace(words)
		return regexp.MustCompile(strings.Replace(expression, "WORDS", "(?i:"+spellings+")", 1))
	})
}

var (
	// secretPath matches the paths of files that consist of credentials.
	secretPath = withWords(secretWords, `(?i)(WORDS|shadow-?|pgpass|netrc|[._-]key|secrets|credentials)$`)

	// secretLead matches the name of a setting whose value is probably secret, with the punctuation after it.
	secretLead = withWords(suspectWords,
		`(?i)((WORDS|community|\bauth\b|(\b|_)(pass|pwd|psk)\b)[\w.-]*|key["']?\s*[=:])[\s"'=:>,(]*`)

	// harmlessLine matches lines that would be masked for no reason: switches, and nginx's directives for proxies.
	harmlessLine = pattern.Lazy(`(?i)^[\s#]*([\w.-]+[\s=:]+(yes|no|on|off|true|false);?\s*$|` +
		`(proxy|fastcgi|uwsgi|scgi|grpc)_pass\s+[^\s?]+\s*$)`)

	// secretValue matches password hashes, the login in a URL, and long random strings.
	secretValue = pattern.Lazy(`\$\w{1,8}\$[^\s:"']{8,}|[^\s/:@]*:[^\s/@]+@|[A-Za-z0-9+=]{32,}`)

	// secretMember matches a secret name in JSON text, and its string without the closing quote.
	secretMember = withWords(secretWords, `("\w*WORDS": ?")(?:[^"\\]|\\.)*`)
)

// IsSecretFile reports whether a file seems to consist of credentials. /etc/passwd doesn't, in spite of its name.
func IsSecretFile(path, content string) bool {
	return (secretPath().MatchString(path) && path != "/etc/passwd") ||
		strings.Contains(content, "PRIVATE KEY")
}

// Line masks what looks like a credential in one line of a configuration file.
func Line(line string) string {
	if at := secretLead().FindStringIndex(line); at != nil && at[1] < len(line) && !harmlessLine().MatchString(line) {
		line = line[:at[1]] + Mask
	}

	return secretValue().ReplaceAllLiteralString(line, Mask)
}

// Log masks the strings that have secret names in JSON text, such as a log, and keeps the text's layout.
func Log(text []byte, mask string) []byte {
	return secretMember().ReplaceAll(text, []byte("${1}"+mask))
}

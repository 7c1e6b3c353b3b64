package plan

import (
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/internal/redact"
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

	isAllSecret := redact.IsSecretFile(v.Path, string(onMachine))
	return func(line, masked string) string {
		text := strings.TrimSuffix(masked, "\n")
		switch {
		case desired[strings.TrimSuffix(line, "\n")] || strings.TrimSpace(text) == "":
			return masked
		case isAllSecret:
			return lookup.MaskText + masked[len(text):]
		}

		return redact.Line(text) + masked[len(text):]
	}
}

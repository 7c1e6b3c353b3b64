package plan

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// shortSecret is the length up to which a secret is only masked as a whole word. Such a short string is part of many
// other words.
const shortSecret = 3

// MaxMasked is the length of the longest text that MaskTexts can mask. The work grows with the length and with the
// number of secrets.
const MaxMasked = 64 << 10

// maxCuts limits how many truncation marks in a string are checked for partial secrets. The agent and the server each
// add at most one.
const maxCuts = 4

// MaskTexts masks the present and former secrets of a host in strings that its machine reported, of at most MaxMasked
// bytes.
func MaskTexts(r state.Reader, hostID string, texts ...string) []string {
	h, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return texts
	}

	forms := formsOf(knownSecrets(r, h))
	out := make([]string, len(texts))
	for i, text := range texts {
		out[i] = maskForms(text, forms)
	}

	return out
}

// MaskMachineOutput returns the output of a console or an installer as plain text without known secrets.
func MaskMachineOutput(r state.Reader, hostID, text string) string {
	return MaskTexts(r, hostID, MaskJobSecrets(StripEscapes(text)))[0]
}

// MaskJobSecrets masks enrollment tokens, and the secret part of the addresses for installers.
func MaskJobSecrets(text string) string {
	return regexp.MustCompile(`(/api/boot/)[\w.-]+|muster-enroll-1\.[\w-]+`).ReplaceAllString(text, "${1}"+lookup.MaskText)
}

// StripEscapes returns valid UTF-8 without escape sequences and control characters, with which a machine could control
// its reader's terminal.
func StripEscapes(text string) string {
	text = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\a\x1b\n]*|[ -/]*[0-~])`).
		ReplaceAllString(strings.ToValidUTF8(text, "?"), "")
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return -1
		}

		return r
	}, text)
}

// maxFormerSecrets is how many values stay masked for a host after it no longer has them.
const maxFormerSecrets = 64

// knownSecrets returns the former secret values of a host, the oldest first, and then the present ones.
func knownSecrets(r state.Reader, h *model.HostRow) []string {
	present := model.Union(secretTexts(revision.ViewOf(r, h.ID), h))
	if len(revision.Versions(r, h.OrgID)) > 1 {
		present = model.Union(present, secretTexts(revision.Latest(r), h))
	}

	var former []string
	if a, ok := state.Get[model.AppliedRow](r, h.ID); ok && a.Secrets != "" {
		if data, _ := state.Content(r, h.OrgID, a.Secrets); json.Unmarshal(data, &former) != nil {
			return present // the content is gone because the organization is being deleted
		}
	}

	former = slices.DeleteFunc(former, func(s string) bool {
		_, has := slices.BinarySearch(present, s)
		return has
	})

	return append(former[max(0, len(former)-maxFormerSecrets):], present...)
}

// SecretHistory returns the content for AppliedRow.Secrets, with the present secrets of a host added.
func SecretHistory(r state.Reader, h *model.HostRow) []byte { return model.ToJSON(knownSecrets(r, h)) }

// formsOf returns the ways in which programs print secrets: as they are, line by line, and quoted for JSON, a shell or
// a URL.
func formsOf(secrets []string) []string {
	var out []string
	for _, s := range splitLongSecrets(secrets) {
		quoted, _ := json.Marshal(s) // cannot fail
		plain := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`, "\t", `\t`).Replace(s)
		out = append(out, s, string(quoted[1:len(quoted)-1]), plain,
			strings.ReplaceAll(s, "'", `'\''`), strings.ReplaceAll(s, "'", `\'`), strings.ReplaceAll(s, "'", `'"'"'`),
			url.QueryEscape(s), url.PathEscape(s), base64.StdEncoding.EncodeToString([]byte(s)))
	}

	for _, s := range secrets {
		for line := range strings.Lines(s) {
			line = strings.TrimSpace(line)
			if len(line) > shortSecret {
				out = append(out, splitLongSecrets([]string{line})...)
			}
		}
	}

	slices.Sort(out)
	return slices.DeleteFunc(slices.Compact(out), func(s string) bool { return strings.TrimSpace(s) == "" })
}

// splitLongSecrets replaces each secret that is longer than MaxMasked, and so can never appear whole, with its first
// and last MaxMasked bytes.
func splitLongSecrets(secrets []string) []string {
	var out []string
	for _, s := range secrets {
		if len(s) > MaxMasked {
			out = append(out, s[:MaxMasked], s[len(s)-MaxMasked:])
		} else {
			out = append(out, s)
		}
	}

	return out
}

// span is a part of a string.
type span struct{ from, to int }

// maskForms replaces every occurrence of the strings in forms, which are secrets in the ways that programs print them,
// with a mask. A very short form is only masked where it is a whole word. All matches are collected before any is
// replaced, and overlapping or adjacent matches become one mask, so that masking one secret cannot leave part of
// another visible.
func maskForms(text string, forms []string) string {
	var matches []span
	for _, form := range forms {
		for offset := 0; ; {
			i := strings.Index(text[offset:], form)
			if i < 0 {
				break
			}

			from := offset + i
			to := offset + i + len(form)
			if len(form) > shortSecret || isWholeWord(text, from, to) {
				matches = append(matches, span{from, to})
			}

			offset = from + 1
		}
	}

	// Truncating a long output can split a secret, so also look for pieces next to each truncation mark.
	matches = append(matches, atCuts(text, forms)...)
	if len(matches) == 0 {
		return text
	}

	slices.SortFunc(matches, func(a, b span) int { return a.from - b.from })
	var out strings.Builder
	end := 0
	for i, s := range matches {
		if i == 0 || s.from > end {
			out.WriteString(text[end:s.from])
			out.WriteString(lookup.MaskText)
		}

		end = max(end, s.to)
	}

	out.WriteString(text[end:])
	return out.String()
}

// atCuts finds the pieces of secrets that remain where the agent or the server cut out the middle of a long text. A cut
// can split a secret, so that it no longer matches as a whole.
func atCuts(text string, forms []string) (found []span) {
	if !strings.Contains(text, " bytes left out") {
		return nil
	}

	for _, cut := range regexp.MustCompile(`\n(\[|\.\.\. )\d+ bytes left out(\]| \.\.\.)\n`).
		FindAllStringIndex(text, maxCuts) {
		head := text[:cut[0]]
		tail := text[cut[1]:]
		for _, f := range forms {
			for n := min(len(f)-1, max(len(head), len(tail))); n > shortSecret; n-- {
				if strings.HasSuffix(head, f[:n]) {
					found = append(found, span{cut[0] - n, cut[0]})
				}

				if strings.HasPrefix(tail, f[len(f)-n:]) {
					found = append(found, span{cut[1], cut[1] + n})
				}
			}
		}
	}

	return found
}

// isWholeWord reports whether a part of a string is not a part of a longer word.
func isWholeWord(text string, from, to int) bool {
	before, _ := utf8.DecodeLastRuneInString(text[:from])
	after, _ := utf8.DecodeRuneInString(text[to:])
	return !isWordRune(before) && !isWordRune(after)
}

package plan

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// MaxMasked is the length of the longest text that callers may pass to MaskTexts, whose work grows with the length.
const MaxMasked = 64 << 10

// KnownSecrets returns the present and former secrets of a host for masking, or nil if the host doesn't exist.
func KnownSecrets(r state.Reader, hostID string) *redact.Values {
	host, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return nil
	}

	options := redact.Options{Mask: redact.Mask, WholeWords: true}
	secrets, isComplete := secretHistory(r, host)
	if !isComplete {
		return redact.Everything(options, resolve.MaxSecretBytes)
	}

	return redact.New(secrets, options)
}

// MaskTexts masks the present and former secrets of a host in strings that its machine reported, of at most MaxMasked
// bytes.
func MaskTexts(r state.Reader, hostID string, texts ...string) []string {
	secrets := KnownSecrets(r, hostID)
	out := make([]string, len(texts))
	for i, text := range texts {
		out[i] = secrets.Mask(text)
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

// secretHistory returns the former secret values of a host, the oldest first, and then the present ones.
// If the present ones exceed resolve.MaxSecretBytes, it returns the stored history unchanged, and false.
func secretHistory(r state.Reader, h *model.HostRow) (_ []string, isComplete bool) {
	var secrets resolve.SecretCollector
	secrets.AddHost(revision.ViewOf(r, h.ID), h)
	if len(revision.Versions(r, h.OrgID)) > 1 {
		secrets.AddHost(revision.Latest(r), h)
	}

	present, isComplete := secrets.Texts()
	var former []string
	if a, ok := state.Get[model.AppliedRow](r, h.ID); ok && a.Secrets != "" {
		if data, _ := state.Content(r, h.OrgID, a.Secrets); json.Unmarshal(data, &former) != nil {
			return present, isComplete // the content is gone because the organization is being deleted
		}
	}

	if !isComplete {
		return former, false
	}

	former = slices.DeleteFunc(former, func(s string) bool {
		_, has := slices.BinarySearch(present, s)
		return has
	})

	return append(former[max(0, len(former)-maxFormerSecrets):], present...), true
}

// SecretHistory returns the content for AppliedRow.Secrets, with the present secrets of a host added.
func SecretHistory(r state.Reader, h *model.HostRow) []byte {
	history, _ := secretHistory(r, h)
	return model.ToJSON(history)
}

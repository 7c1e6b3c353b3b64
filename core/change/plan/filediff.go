package plan

import (
	"bytes"
	"slices"
	"strings"
	"unicode"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/textdiff"
)

// FileVersions has the contents with which a file of a machine is compared.
type FileVersions struct {
	Path             string
	desired, applied version
	mask             lineMask
}

// version is one side of a diff.
type version struct {
	name    string
	content []byte
	exists  bool
}

// VersionsOf returns the desired and the last applied content of an application's file on a host, for comparison with
// the file on the machine. It also works out which parts of the file a diff must mask.
//
// It returns a NotFound error if the file does not exist, and a Forbidden error if it reads settings that the
// permission check see hides. It returns an Invalid error if the application cannot be expanded, or if the file cannot
// be rendered and was never applied.
func VersionsOf(latest state.Reader, orgID, hostID, appName, file string, see resolve.See) (*FileVersions, error) {
	r := revision.ViewOf(latest, hostID)
	installed, app, err := Installed(r, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	declared, err := lookup.FindAnyFile(app, file)
	if err != nil {
		return nil, err
	}

	host, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	// Render with the real secrets. A rendering error is handled below, after the permission check.
	content, sources, err := newRenderer(r, host, lookup.OwnerOf(installed), nil).file(app, declared)
	if !see.All(sources) {
		return nil, model.Errorf(model.Forbidden,
			"file %s reads settings that you may not see: ask a member of the organization's group users", declared.Path)
	}

	versions := &FileVersions{Path: declared.Path, desired: version{"desired", content, err == nil}}
	last, applied := appliedTo(r, hostID)[resourceKey{model.TypeFiles, declared.Path}]
	if err != nil && !applied {
		return nil, model.Errorf(model.Invalid, "file %s: %v", declared.Path, err)
	}

	// A task without a content digest wrote an empty file.
	if applied {
		old, ok := state.Content(r, orgID, last.Content)
		versions.applied = version{"as applied", old, ok || last.Content == ""}
	}

	// Somebody else has written the files of an observed host.
	if host.Observed {
		versions.applied.name = versions.desired.name
		versions.MaskLikelySecrets()
	}

	versions.mask.secrets = KnownSecrets(r, hostID)
	if len(resolve.SecretOwners(sources)) > 0 || (applied && last.Secret) {
		// A template can transform a secret, so its value is not enough to find it. Render again with masks to see which
		// lines change.
		public, _, err := newRenderer(r, host, lookup.OwnerOf(installed),
			func(_ model.Owner, secret bool) bool { return !secret }).file(app, declared)
		if err != nil { // the template cannot compute with masks, so no line is known to be public
			public = nil
		}

		// A file that only tests whether a secret is set looks the same with masks, so it has no secret to hide.
		appliedIsPublic := !applied || !last.Secret || bytes.Equal(versions.applied.content, public)
		if err != nil || !versions.desired.exists || !appliedIsPublic || !bytes.Equal(content, public) {
			versions.mask.locateSecrets(string(content), string(public))
		}
	}

	return versions, nil
}

// ShowsDrift reports whether Diff with the same arguments leads to the machine's file, instead of starting from it.
func (v *FileVersions) ShowsDrift(onMachine []byte, missing, repair bool) bool {
	return !repair && v.applied.exists && (missing || !bytes.Equal(onMachine, v.applied.content))
}

// Diff compares onMachine, the file's content on the machine, with the stored versions. missing says that the machine
// has no such file. It returns a unified diff with secrets masked and the number of differing lines, or a note that
// says why there is no diff.
//
// If the file has drifted, the diff shows the drift: it leads from the applied content to onMachine. Otherwise, or if
// repair is set, it shows what applying the file would do: it leads from onMachine to the desired content.
func (v *FileVersions) Diff(onMachine []byte, missing, repair bool) (diff string, lines int, note string) {
	from := version{"on the machine", onMachine, !missing}
	to := v.desired
	switch {
	case v.ShowsDrift(onMachine, missing, repair):
		to = from
		from = v.applied
	case !to.exists:
		return "", 0, "the template cannot be rendered: muster app render says why"
	}

	if !IsText(from.content) || !IsText(to.content) {
		return "", 0, "binary file"
	}

	edits, err := textdiff.Edits(string(from.content), string(to.content))
	if err != nil {
		return "", 0, "not shown: " + err.Error()
	}

	unified, err := udiff.ToUnifiedDiff(from.label(v.Path), to.label(v.Path),
		string(from.content), edits, udiff.DefaultContextLines)
	if err != nil {
		return "", 0, "not shown: " + err.Error()
	}

	for _, e := range edits {
		lines += max(countLines(string(from.content[e.Start:e.End])), countLines(e.New))
	}

	if len(unified.String()) > maxFileDiff {
		return "", lines, "the diff is too long"
	}

	// Mask after the comparison, so that a line whose secret changed is shown.
	guess := v.likelySecretMask(onMachine)
	for _, h := range unified.Hunks {
		for i := range h.Lines {
			h.Lines[i].Content = guess(h.Lines[i].Content, v.mask.apply(h.Lines[i].Content))
		}
	}

	return unified.String(), lines, ""
}

// MaskUnknownLines makes Diff mask every line that does not appear in the desired content, ignoring the values of
// secrets. Use it if the machine's file may contain secrets of which there is no record.
func (v *FileVersions) MaskUnknownLines() {
	known := map[string]bool{}
	for line := range strings.SplitSeq(string(v.desired.content), "\n") {
		known[v.mask.apply(line)] = true
	}

	v.mask.known = known
}

// Reveal makes Diff mask nothing. Use it only for a caller who may see all secrets that the host has ever received.
func (v *FileVersions) Reveal() { v.mask = lineMask{} }

func (v version) label(path string) string {
	if !v.exists {
		return "/dev/null"
	}

	return path + " (" + v.name + ")"
}

func countLines(text string) int { return len(slices.Collect(strings.Lines(text))) }

// lineMask masks secrets in the lines of a file, both by their current and former values and by their position. Values
// alone are not enough, because a template can transform a secret, and someone may have typed a different one on the
// machine.
type lineMask struct {
	known   map[string]bool // if not nil, the only lines that may be shown, with their masks
	secrets *redact.Values  // the known secrets
	public  map[string]bool // the lines that depend on no secret
	leads   []string        // strings after which a line has a secret
	guesses bool            // see MaskLikelySecrets
	all     bool            // the place of a secret is unknown, so only public lines are shown
}

// maxSecretLines is the number of lines with secrets up to which their places are determined.
const maxSecretLines = 200

// locateSecrets works out where a file has secrets by comparing its real rendering, clear, with a rendering in which
// secrets were replaced by masks. Lines that appear in both are public. For each other line, it records the text that
// leads up to the secret, such as "password", so that whatever follows that text on the machine can be masked. If a
// secret cannot be located, every line that is not public will be masked.
func (m *lineMask) locateSecrets(clear, masked string) {
	m.public = map[string]bool{}
	secret := map[string]bool{}
	for line := range strings.SplitSeq(clear, "\n") {
		secret[line] = true
	}

	var withMasks []string
	for line := range strings.SplitSeq(masked, "\n") {
		if secret[line] || m.public[line] {
			m.public[line] = true
			delete(secret, line)
		} else {
			withMasks = append(withMasks, line)
		}
	}

	// The file is known to read a secret. If no line shows where, or too many do, mask every line that is not public.
	m.all = len(secret) == 0 || len(secret) > maxSecretLines
	if m.all {
		return
	}

	for line := range secret {
		// The secret starts where the line departs from the most similar masked line.
		prefixLen := 0
		for _, other := range withMasks {
			prefixLen = max(prefixLen, commonPrefix(line, other))
		}

		// The secret may begin like its mask, and an edit may change the punctuation before it.
		lead := strings.TrimFunc(strings.TrimRightFunc(line[:prefixLen], isWordRune),
			func(r rune) bool { return !isWordRune(r) })
		m.leads = append(m.leads, lead)
		m.all = m.all || lead == ""
	}
}

func commonPrefix(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}

	return n
}

func isWordRune(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

// apply returns a line with its secrets masked, keeping the line ending. It masks known secret values, and everything
// after a string that normally precedes a secret. A line that is not known to be public is masked completely if the
// positions of secrets are unknown, or if m.known is set and lacks it.
func (m *lineMask) apply(line string) string {
	text := strings.TrimSuffix(line, "\n")
	lineEnding := line[len(text):]
	public := m.public[text] || strings.TrimSpace(text) == ""
	if m.all && !public {
		return lookup.MaskText + lineEnding
	}

	text = m.secrets.Mask(text)

	// A lead is the text before a secret, such as "password". Keep it and the punctuation after it, and mask the rest.
	shown := len(text)
	for _, lead := range m.leads {
		if _, rest, ok := strings.Cut(text, lead); ok && !public {
			shown = min(shown, len(text)-len(strings.TrimLeft(rest, " \t=:\"',")))
		}
	}

	if shown < len(text) {
		text = text[:shown] + lookup.MaskText
	}

	if m.known != nil && !m.known[text] && !public {
		text = lookup.MaskText
	}

	return text + lineEnding
}

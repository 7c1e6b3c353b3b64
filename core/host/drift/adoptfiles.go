package drift

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/freemarker/unrender"
	"github.com/muster-hq/muster/internal/textdiff"
)

// maxContent is the size in bytes of the largest file whose content is adopted.
const maxContent = 1 << 20

func (p *Proposal) editFile(f *model.File) error {
	if err := p.copyValues(map[string]any{
		"owner":   &f.Owner,
		"group":   &f.Group,
		"mode":    &f.Mode,
		"content": nil,
	}); err != nil {
		return err
	}

	stored := p.app.Files[f.Name]
	stored.Version++
	err := p.editContent(f, &stored.Content)
	p.app.Files[f.Name] = stored
	return err
}

// editContent makes the desired content of the file f match the machine, if the content has drifted. digest points to
// the digest of the stored content or template. editContent stores a new version that renders to the machine's file,
// and updates *digest. If changing settings is enough, the stored content stays as it is.
func (p *Proposal) editContent(f *model.File, digest *string) error {
	if !NeedsContent(p.Drift) {
		return nil
	}

	old, ok := state.Content(p.tx, p.app.OrgID, *digest)
	if !ok && *digest != "" && *digest != state.Digest(nil) {
		return plan.ErrMissingContent
	}

	if err := p.checkContent(f, old); err != nil {
		return err
	}

	content, err := p.adoptedContent(f, old)
	if err != nil || bytes.Equal(content, old) {
		return err
	}

	p.editsApp = true
	if plan.IsText(old) && plan.IsText(content) {
		p.describe("edit the content of %s in application %s", p.noun(), p.app.Name)
		p.addDiff("content of "+p.Resource, string(old), string(content))
	} else {
		p.describe("replace the binary %s in application %s by %d bytes with the SHA-256 %s", p.noun(),
			p.app.Name, len(content), state.Digest(content))
	}

	*digest, err = state.PutContent(p.tx, p.app.OrgID, content)
	return err
}

// checkContent returns an error if the file fetched from the machine does not match the digest in the drift report, is
// too large, or differs in a line that may contain a secret. old is the stored content.
func (p *Proposal) checkContent(f *model.File, old []byte) error {
	if string(p.observed["content"]) != `"sha256:`+state.Digest(p.Content)+`"` {
		return errors.New("the file has changed since the agent reported it: review a new proposal in a moment")
	}

	if max(len(old), len(p.Content)) > maxContent {
		return errors.New("the file is larger than 1 MiB: copy it with muster host inspect and muster app edit --upload")
	}

	// Nobody could review the adoption without its diff.
	if err := textdiff.Check(string(old), string(p.Content)); err != nil {
		return fmt.Errorf("%w: copy the file with muster host inspect and muster app edit --upload", err)
	}

	versions, err := plan.VersionsOf(p.tx, p.app.OrgID, p.Host.ID, p.app.Name, f.Name, p.See)
	if err != nil {
		return err
	}

	if versions.ChangesSecret(p.Content) {
		return errors.New(
			"a line that differs may contain a secret: change the secret with muster setting set, or edit the template")
	}

	return nil
}

// adoptedContent returns what to store for f so that it renders to the machine's file. old is the stored content.
func (p *Proposal) adoptedContent(f *model.File, old []byte) ([]byte, error) {
	if f.Verbatim() {
		return p.Content, nil
	}

	if !plan.IsText(old) {
		old = nil
	}

	start, end := f.Marks()
	template := p.templateOf(string(old), freemarker.Options{Start: start, End: end}, p.See)
	switch {
	case plan.IsText(p.Content):
		text, err := p.carry(template, string(p.Content))
		return []byte(text), err
	case template.HasCode():
		return nil, errors.New("it is a template, and the machine's file is not UTF-8 text: " +
			"reapply, or replace the template with muster app edit --upload")
	}

	return p.Content, plan.CheckTemplate(p.tx, p.app.OrgID, f, p.Content)
}

func (p *Proposal) templateOf(text string, o freemarker.Options, see resolve.See) unrender.Template {
	trial := plan.NewTrial(revision.ViewOf(p.tx, p.Host.ID), p.Host, p.installation, o, see)
	return unrender.Template{Text: text, Options: o, Budget: trial.Budget, Settings: trial.Public, Render: trial.Render}
}

// carry returns the source of the template t, edited so that it renders to observed, which is the text on the machine.
// Where a difference comes from a setting, it adds an override for this host to the proposal instead of editing the
// template. It returns an error if the difference cannot be traced back to the template.
func (p *Proposal) carry(t unrender.Template, observed string) (string, error) {
	// Carry compares the output with observed, and a short template can render millions of lines.
	render := t.Render
	t.Render = func(text string, replaced unrender.Settings) (string, error) {
		output, err := render(text, replaced)
		if err != nil {
			return "", err
		}

		return output, textdiff.Check(output, observed)
	}

	text, changed, err := t.Carry(observed)
	if err != nil {
		return "", fmt.Errorf("%w: edit the template or its settings by hand, reapply or waive", err)
	}

	for _, key := range slices.Sorted(maps.Keys(changed)) {
		setting := model.Setting{Key: key, Value: changed[key]}

		// Several attributes of one resource may read the same setting.
		if slices.ContainsFunc(p.settings, func(s model.Setting) bool {
			return s.Key == key && bytes.Equal(s.Value, setting.Value)
		}) {
			continue
		}

		// Keep the schema of an existing override.
		if old, ok := state.Get[model.SettingRow](p.tx, model.SettingKey(p.installation.ID, key)); ok {
			setting.Schema = old.Schema
		}

		p.settings = append(p.settings, setting)
		p.describe("set setting %s of application %s to %s, on host %s only", key, p.app.Name, setting.Value, p.Host.Name)
		p.addDiff("settings of "+p.Host.Name,
			fmt.Sprintf("%s: %s\n", key, t.Settings[key]), fmt.Sprintf("%s: %s\n", key, setting.Value))
	}

	return text, nil
}

// treeOf returns the tree that a resource belongs to, or nil.
func (p *Proposal) treeOf(res model.Resource) *model.Tree {
	ref := res.Ref()
	name, inside := model.TreeOf(ref.Name)
	if ref.Type == model.TypeDirectories || (ref.Type == model.TypeFiles && inside) {
		return p.app.Document.Tree(name)
	}

	return nil
}

// editTree makes the desired state of res, a drifted file or directory inside the directory tree t, match the machine.
// A missing entry is removed with everything below it. Otherwise its content and mode are updated. Attributes that the
// tree sets for all its entries, such as the owner, cannot be adopted from a single entry and return an error.
func (p *Proposal) editTree(t *model.Tree, res model.Resource) (err error) {
	if p.tree, err = orchestrate.TreeContent(p.tx, p.app.OrgID, p.app.ID, t.Name); err != nil {
		return err
	}

	// Edit a copy of the entries. The files' contents are already stored, so PutTree does not need them again.
	p.tree.Entries = slices.Clone(p.tree.Entries)
	p.tree.Contents = nil

	// The resource is named TREE/PATH.
	_, path, _ := strings.Cut(p.Drift.Name, "/")
	i := slices.IndexFunc(p.tree.Entries, func(e model.TreeEntry) bool { return e.Path == path })
	if i < 0 {
		return errors.New("it is the top of a tree: edit the tree in the application")
	}

	if p.isMissing() {
		p.tree.Entries = slices.DeleteFunc(p.tree.Entries, func(e model.TreeEntry) bool {
			return strings.HasPrefix(e.Path+"/", path+"/")
		})
		p.editsApp = true
		p.describe("remove %s from tree %s of application %s", path, t.Name, p.app.Name)
		return nil
	}

	entry := &p.tree.Entries[i]

	// fields lists the attributes that may differ, and where copyValues stores them. The content is handled below. An
	// entry has its own mode only if the tree sets none.
	mode := ""
	fields := map[string]any{"content": nil}
	if (entry.IsDir() && t.DirectoryMode == "") || (!entry.IsDir() && t.Mode == "") {
		fields["mode"] = &mode
	}

	if err := p.copyValues(fields); err != nil {
		return err
	}

	if mode != "" {
		bits, err := strconv.ParseUint(mode, 8, 9)
		if err != nil {
			return errCannotDeclare("mode")
		}

		p.addDiff(p.Resource, fmt.Sprintf("mode: %04o\n", uint32(entry.Mode)), fmt.Sprintf("mode: %04o\n", bits))
		entry.Mode = fs.FileMode(bits)
		p.editsApp = true
	}

	if f, ok := res.(*model.File); ok {
		return p.editContent(f, &entry.Digest)
	}

	return nil
}

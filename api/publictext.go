package api

import (
	"context"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// minRefusedSecret is the length of the shortest secret that checkPublicTexts looks for. A shorter one is too often a
// part of an ordinary word.
const minRefusedSecret = 6

// publicText is a command or an argument that every reader sees, and that the audit log stores without encryption.
type publicText struct {
	place string // for errors
	text  string
}

// checkPublicTexts returns an Invalid error if a request puts a secret into a health check or a workflow.
// It looks only for the values that the caller may know, because the error would otherwise confirm a guess.
func checkPublicTexts(c *call, tx *state.Tx, at scope) error {
	if at.org == nil || c.partOfSite {
		return nil
	}

	texts := slices.Concat(
		newTexts(tx, textsOfWorkflow),
		newTexts(tx, func(env *model.EnvironmentRow) []publicText { return textsOfCheck(env.Waves.Check) }),
		newTexts(tx, func(org *model.OrganizationRow) []publicText { return textsOfCheck(org.Waves.Check) }),
		textsOfCheck(c.query.Get("check")))
	if len(texts) == 0 {
		return nil
	}

	ctx := state.Admit(tx, at.org.ID)
	r := tx.Untracked()
	secrets, _ := lookup.SecretSettings(r, at.org.ID)
	for _, secret := range at.knownSecrets(r, secrets) {
		state.StopIfDone(ctx)
		if place := placeOfSecret(ctx, texts, withoutShort(secret.secrecy.Texts(secret.value))); place != "" {
			return model.Errorf(model.Invalid, "%s contains the value of the secret %q, which every reader would see: "+
				"let an application write the secret to a file, and read that file in the command", place, secret.key)
		}
	}

	return nil
}

// knownSecret is a secret setting or default. It isn't decoded yet, because all of them together may be too large.
type knownSecret struct {
	key     string
	secrecy *model.Secrecy
	value   []byte
}

// withoutShort removes the secrets that are too short to look for.
func withoutShort(secrets []string) []string {
	return slices.DeleteFunc(secrets, func(secret string) bool { return len(secret) < minRefusedSecret })
}

// knownSecrets returns the secrets that the caller may know, out of some settings and the defaults of all parameters.
func (at scope) knownSecrets(r state.Reader, settings []lookup.SecretSetting) (known []knownSecret) {
	add := func(owner model.Owner, secret knownSecret) {
		if at.grants.MayKnowSecrets(r, owner) {
			known = append(known, secret)
		}
	}

	for _, setting := range settings {
		add(setting.Owner, knownSecret{setting.Name, setting.Secrecy, setting.Value})
	}

	org := lookup.OwnerOf(at.org)
	for _, object := range lookup.TemplatedFor(r, org) {
		for _, param := range *object.ParameterList() {
			if secrecy := model.ParseSecrecy(param.SettingSchema()); secrecy != nil {
				add(org, knownSecret{param.Key, secrecy, param.Value})
			}
		}
	}

	return known
}

// maskKnownSecrets returns a copy of texts without the secrets that the caller may know. Masking any others would
// confirm a guess.
func (at scope) maskKnownSecrets(r state.Reader, texts []string) []string {
	var known resolve.SecretCollector
	settings, _ := lookup.SecretSettings(r, at.org.ID)
	for _, secret := range at.knownSecrets(r, settings) {
		known.Add(secret.secrecy, secret.value)
	}

	options := redact.Options{Mask: redact.Mask}
	secrets := redact.Everything(options, resolve.MaxSecretBytes)
	if values, ok := known.Texts(); ok {
		secrets = redact.New(withoutShort(values), options)
	}

	masked := slices.Clone(texts)
	for i, text := range texts {
		masked[i] = secrets.Mask(text)
	}

	return masked
}

// placeOfSecret returns where one of the values occurs in texts, or "". ctx must come from state.Admit.
func placeOfSecret(ctx context.Context, texts []publicText, values []string) string {
	for _, value := range values {
		state.StopIfDone(ctx)
		contains := func(text publicText) bool { return strings.Contains(text.text, value) }
		if i := slices.IndexFunc(texts, contains); i >= 0 {
			return texts[i].place
		}
	}

	return ""
}

// newTexts returns the texts that a transaction adds to the rows of one table. An object whose text has become a secret
// later can still be disabled or corrected.
func newTexts[T any, P interface {
	*T
	state.Row
}](tx *state.Tx, textsOf func(*T) []publicText) (added []publicText) {
	for _, change := range state.Changed[T, P](tx) {
		if change.New == nil {
			continue
		}

		var old []publicText
		if change.Old != nil {
			old = textsOf(change.Old)
		}

		isOld := func(text publicText) bool { return slices.Contains(old, text) }
		added = append(added, slices.DeleteFunc(textsOf(change.New), isOld)...)
	}

	return added
}

func textsOfCheck(check string) []publicText {
	if check == "" {
		return nil
	}

	return []publicText{{place: "the check", text: check}}
}

// textsOfCommand returns the arguments and the script of a command as one text.
func textsOfCommand(place string, command model.HostCommand) []publicText {
	if len(command.Argv) == 0 && command.Script == "" {
		return nil
	}

	return []publicText{{place: place, text: strings.Join(command.Argv, " ") + "\n" + command.Script}}
}

func textsOfWorkflow(w *model.WorkflowRow) []publicText {
	texts := textsOfCheck(w.Waves.Check)
	for _, op := range w.Operations {
		texts = append(texts, textsOfCommand("a step of "+w.Title(), op.HostCommand)...)
	}

	if arguments := comodit.Arguments(w); arguments != "" {
		texts = append(texts, publicText{place: "an argument of " + w.Title(), text: arguments})
	}

	return texts
}

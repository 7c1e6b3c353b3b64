package site

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// SecretsDir is the directory of an exported site that has a file for each secret.
const SecretsDir = "secrets"

// FetchSecrets reads the secrets that are masked in a fetched tree, so that WriteSite includes them. It replaces each
// mask with the tag that names the secret's file, so the tree can't be compared afterward. It returns a Conflict error
// if an object has changed since Fetch, or if the server withholds a secret.
func (t *Tree) FetchSecrets(ctx context.Context, c *client.Client) error {
	t.secrets = secretFiles{}
	for _, o := range t.Objects {
		if archive.MaskedFields("", o.Doc) == nil {
			continue
		}

		var raw json.RawMessage
		if err := c.Call(ctx, o.op(o.Type.Route+".show", t.Organization), &raw); err != nil {
			return fmt.Errorf("read the secrets of %s: %w", o.Title(), err)
		}

		plain, err := ordered.DecodeObject(raw)
		if err != nil {
			return fmt.Errorf("read the secrets of %s: %w", o.Title(), err)
		}

		if masked := archive.MaskedFields("", plain); masked != nil {
			return model.Errorf(model.Conflict, "the server returned %s for %s of %s: try again, or replace the value "+
				"if that is its real text", archive.Mask, strings.Join(masked, ", "), o.Title())
		}

		if !t.secrets.extract(path.Join(SecretsDir, o.home), "", o.Doc, plain) {
			return model.Errorf(model.Conflict, "%s changed during the export: try again", o.Title())
		}
	}

	return nil
}

// secretFiles holds the content of each secret's file by its path in the site.
type secretFiles map[string][]byte

// extract adds a file in dir for each masked field of doc, and puts its tag in the field. plain is the same document
// without masks, and prefix starts the names of the files. It returns false if the two documents don't correspond.
func (files secretFiles) extract(dir, prefix string, doc *ordered.Object, plain any) bool {
	if doc.Get("uuid") != field(plain, "uuid") || doc.Get("version") != field(plain, "version") {
		return false
	}

	for _, key := range doc.Keys() {
		list, isList := doc.Get(key).([]any)
		secret := field(plain, key)
		switch {
		case archive.MaskedFields("", doc.Get(key)) == nil:
		case isList && key != "value":
			if !files.extractItems(dir, prefix+key+".", list, secret) {
				return false
			}
		case secret == "":
			// There is nothing to hide, and a library application with such a default must still equal the library's.
			doc.SetValueForKey(key, secret)
		default:
			// A value gets one file, even if only parts of it are secret.
			doc.SetValueForKey(key, files.add(dir, strings.TrimSuffix(prefix+key, ".value"), secret))
		}
	}

	// Only the original organization can decrypt a sealed text.
	doc.RemoveValueForKey("sealed")
	return true
}

// extractItems is extract for the items of a list, such as settings or a webhook's headers.
func (files secretFiles) extractItems(dir, prefix string, list []any, plain any) bool {
	plainList, _ := plain.([]any)
	if len(plainList) != len(list) {
		return false
	}

	for i, item := range list {
		doc, ok := item.(*ordered.Object)
		if !ok || !files.extract(dir, prefix+archive.ItemName(doc, i)+".", doc, plainList[i]) {
			return false
		}
	}

	return true
}

// add adds a file with a secret, and returns the tag that reads exactly that value from it.
func (files secretFiles) add(dir, name string, secret any) yamldoc.Tagged {
	// Headers may share a name, and some file systems ignore case.
	name = url.QueryEscape(strings.ToLower(name))
	file := path.Join(dir, archive.FileName(name, ""))
	for n := 2; files[file] != nil; n++ {
		file = path.Join(dir, archive.FileName(name, fmt.Sprint(".", n)))
	}

	if text, ok := secret.(string); ok && trimSingleLine(text) == text {
		files[file] = []byte(text)
		return yamldoc.Tagged{Tag: tagFile, Value: file}
	}

	files[file] = model.ToJSON(secret)
	return yamldoc.Tagged{Tag: tagJSONFile, Value: file}
}

// write creates the files, which only their owner may read and which Git ignores.
func (files secretFiles) write(w siteWriter) error {
	if len(files) == 0 {
		return nil
	}

	// This file comes first, so that an interrupted export leaves no secret for Git to find.
	if err := w.create(path.Join(SecretsDir, ".gitignore"), []byte("*\n"), 0o600, 0o700); err != nil {
		return err
	}

	for name, content := range files {
		if err := w.create(name, content, 0o600, 0o700); err != nil {
			return err
		}
	}

	return nil
}

package sitedir

import (
	"fmt"
	"net/url"
	"path"
	"strings"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// SecretsDir is the directory of an exported site that has a file for each secret.
const SecretsDir = "secrets"

// ExtractSecrets makes WriteSite include the secrets of an export that has them. It replaces each mask with the tag
// that names the secret's file. It returns a Conflict error if the server has withheld a secret.
func (e *Export) ExtractSecrets() error {
	e.secrets = secretFiles{}
	for _, o := range e.Objects {
		plain := o.UnmaskedDoc()
		if masked := archive.MaskedFields("", plain); masked != nil {
			return model.Errorf(model.Conflict, "the server returned %s for %s of %s: try again, or replace the value "+
				"if that is its real text", archive.Mask, strings.Join(masked, ", "), o.Title())
		}

		e.secrets.extract(path.Join(SecretsDir, o.Path()), "", o.Doc, plain)
	}

	return nil
}

// secretFiles holds the content of each secret's file by its path in the site.
type secretFiles map[string][]byte

// extract adds a file in dir for each masked field of doc, and puts its tag in the field. plain is the same document
// without masks, and prefix starts the names of the files.
func (files secretFiles) extract(dir, prefix string, doc *ordered.Object, plain any) {
	for _, key := range doc.Keys() {
		list, isList := doc.Get(key).([]any)
		secret := site.FieldOf(plain, key)
		switch {
		case archive.MaskedFields("", doc.Get(key)) == nil:
		case isList && key != "value":
			files.extractItems(dir, prefix+key+".", list, secret)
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
}

// extractItems is extract for the items of a list, such as settings or a webhook's headers.
func (files secretFiles) extractItems(dir, prefix string, list []any, plain any) {
	plainList, _ := plain.([]any)
	for i, item := range list {
		if doc, ok := item.(*ordered.Object); ok && i < len(plainList) {
			files.extract(dir, prefix+archive.ItemName(doc, i)+".", doc, plainList[i])
		}
	}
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
		return yamldoc.Tagged{Tag: site.TagFile, Value: file}
	}

	files[file] = model.ToJSON(secret)
	return yamldoc.Tagged{Tag: site.TagJSONFile, Value: file}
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

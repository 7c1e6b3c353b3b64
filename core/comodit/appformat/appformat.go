// Package appformat translates ComodIT's applications. They have the same shape as Muster's, but fewer fields and other
// rules, and the field "format" tells the two apart. Only this package interprets that field. All other code follows
// the model.Behavior that it derives.
//
// The document itself stays as it was submitted, because ComodIT's API must return it unchanged.
package appformat

import (
	"encoding/json"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Key is the name of the field that has an application's format.
const Key = "format"

// The formats. ComodIT's client sends none, so that is the default in JSON. Muster's is the default in YAML.
const (
	formatComodIT = 1
	formatMuster  = 2
)

// Translate sets the Behavior of a submitted application, and fills in what its format allows to omit. Call it before
// anything else interprets the document, and again after each edit. It returns an Invalid error if the format is
// unknown, or lacks a field that the document uses.
func Translate(doc *model.Application) error {
	switch doc.Format {
	case 0, formatComodIT:
		doc.Behavior = comodITBehavior()
		return checkFields(doc)
	case formatMuster:
		doc.Behavior = model.Behavior{}
		for i, parameter := range doc.Parameters {
			if parameter.Name == "" {
				doc.Parameters[i].Name = parameter.Key
			}
		}

		return nil
	}

	return model.InvalidAt(Key, "format is %d, which is unknown: omit it", doc.Format)
}

func comodITBehavior() model.Behavior {
	return model.Behavior{
		Literal:            true,
		SeparateParts:      true,
		HandlersRestart:    true,
		OwnsAllServices:    true,
		IgnoresEmptyGroups: true, // ComodIT's client sends an empty list for a field that is not set
		UsersFirst:         true,
	}
}

// Decode decodes and translates an application's JSON. It returns the errors of model.Decode and Translate.
func Decode(text []byte) (model.Application, error) {
	doc, err := model.Decode[model.Application](text)
	if err != nil {
		return doc, err
	}

	err = Translate(&doc)
	return doc, err
}

// BehaviorOf returns the Behavior that Translate would derive from an application's JSON.
func BehaviorOf(doc *ordered.Object) model.Behavior {
	if doc.Get(Key) == number(formatMuster) {
		return model.Behavior{}
	}

	return comodITBehavior()
}

// IsReplacement reports whether an update, which yields the application merged, is a whole document. Such an update
// also removes the fields that it omits.
func IsReplacement(update []byte, merged *model.Application) bool {
	return merged.Format == formatMuster && model.Sends(update, Key) && model.Sends(update, "name")
}

// Name returns the name of the format of an application's JSON, for a plan or a diff.
func Name(doc *ordered.Object) string {
	switch doc.Get(Key) {
	case nil, number(0), number(formatComodIT):
		return "ComodIT"
	case number(formatMuster):
		return "Muster"
	}

	return "unknown"
}

func number(format int) json.Number { return json.Number(strconv.Itoa(format)) }

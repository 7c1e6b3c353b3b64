package appformat

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// Help describes Key in the YAML of an application.
const Help = "Write 1 for an application in ComodIT's format. Otherwise, omit it."

// FromYAML adds the format to an application's YAML that has none, because JSON has another default. It returns the
// application's Behavior, or an error about the value of Key.
func FromYAML(app *yamldoc.Node) (model.Behavior, error) {
	switch format := app.Get(Key); {
	case app.Kind != "object" && app.Kind != "null": // the caller reports that
	case format == nil:
		app.Set(Key, app.NewScalar(number(formatMuster)))
	case format.Scalar == number(formatComodIT):
		return comodITBehavior(), nil
	case format.Scalar != number(formatMuster):
		return model.Behavior{}, errors.New("remove this line, or write 1 for an application in ComodIT's format")
	}

	return model.Behavior{}, nil
}

// ToYAML is the inverse of FromYAML: afterward, an application has a format only if it is ComodIT's.
func ToYAML(app *yamldoc.Node) {
	if format := app.Get(Key); format != nil && format.Scalar == number(formatMuster) {
		app.Remove(Key)
	} else {
		app.Set(Key, app.NewScalar(number(formatComodIT)))
	}
}

// CheckKept returns an error if YAML without a format would convert the stored application. The same text means
// something else in the two formats, so that must not happen by accident.
func CheckKept(stored *model.Application) error {
	if stored.Format == formatMuster {
		return nil
	}

	return fmt.Errorf(`application %s is in ComodIT's format: add the line "format: 1" to keep that. To convert the `+
		"application, open it with muster app edit, and remove that line", stored.Name)
}

// Show is like ToYAML for the fields of an application in a diff.
func Show(fields map[string]any) {
	if fields[Key] == number(formatMuster) {
		delete(fields, Key)
	} else {
		fields[Key] = number(formatComodIT)
	}
}

// EditingAdvice returns what a user must know before editing an application's printed YAML, or "". The text
// continues a comment.
func EditingAdvice(text []byte) string {
	if !bytes.HasPrefix(text, []byte("format: 1\n")) {
		return ""
	}

	return "Fields that you remove keep their values. Saving drops the unknown fields of resources.\n" +
		"# Removing the format converts the application: all strings become templates, and services start by default.\n#"
}

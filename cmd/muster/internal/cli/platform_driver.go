package cli

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/typo"
)

func settingFlag(f *pflag.FlagSet) {
	f.StringArray("setting", nil,
		"add a setting, as `KEY=VALUE`; the value is a string and is not secret; may be repeated")
}

// addDriverAndSettings applies --driver and --setting to the document of a new object. A short driver name is expanded
// to ComodIT's class name, and --driver implies --default. A --setting replaces a setting with the same key from the
// file.
func (s *session) addDriverAndSettings(doc map[string]any) error {
	flags := s.cmd.Flags()
	if flags.Changed("driver") {
		class, err := model.DriverClass(s.text("driver"))
		if err != nil {
			return usagef("--driver %q: %v", s.text("driver"), err)
		}

		doc["driver"] = map[string]any{"className": class}
		if !flags.Changed("default") {
			// --default asks the server to add the driver's default settings and files.
			_ = flags.Set("default", "true") // the flag is there
		}
	}

	if !flags.Changed("setting") {
		return nil
	}

	pairs, err := s.pairs("setting")
	settings, _ := doc["settings"].([]any)
	for _, p := range pairs {
		settings = slices.DeleteFunc(settings, func(inFile any) bool {
			o, ok := inFile.(*ordered.Object)
			return ok && o.Map()["key"] == p.Key
		})

		settings = append(settings, map[string]any{"key": p.Key, "value": p.Value})
	}

	doc["settings"] = settings
	return err
}

// misspelledSettings returns a warning for each setting of a new platform or distribution whose key is close to, but
// not the same as, the key of a parameter. The parameter would silently keep its default. answer is the server's
// response.
func misspelledSettings(answer []byte) (warnings []string) {
	var doc struct{ Settings, Parameters []struct{ Key string } }
	_ = json.Unmarshal(answer, &doc) // then there are no warnings
	var known []string
	for _, p := range doc.Parameters {
		known = append(known, p.Key)
	}

	for _, setting := range doc.Settings {
		if near := typo.Nearest(setting.Key, known); near != "" && !slices.Contains(known, setting.Key) {
			warnings = append(warnings, fmt.Sprintf("there is no parameter %q: did you mean %q?", setting.Key, near))
		}
	}

	return warnings
}

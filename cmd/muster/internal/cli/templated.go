package cli

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/internal/ordered"
)

func settingFlag(f *pflag.FlagSet) {
	f.StringArray("setting", nil, "KEY=VALUE of a setting that is a text and no secret; may be repeated")
}

// addDriverAndSettings applies --driver and --setting to the document of a new platform or distribution.
func (s *session) addDriverAndSettings(doc map[string]any) error {
	flags := s.cmd.Flags()
	if flags.Changed("driver") {
		class := s.text("driver")
		if name, ok := map[string]string{"libvirt": "LibvirtDriver", "free": "FreeDriver"}[strings.TrimSuffix(strings.ToLower(class), "driver")]; ok {
			class = "com.guardis.cortex.server.driver." + name
		} else if !strings.Contains(class, ".") {
			return usagef("--driver %q: give libvirt, free, or the full name of a class", class)
		}
		doc["driver"] = map[string]any{"className": class}
		if !flags.Changed("default") {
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

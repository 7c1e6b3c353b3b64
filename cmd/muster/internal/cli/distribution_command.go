package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func distributionNoun() noun {
	return noun{
		Type:     typeNamed("distribution"),
		word:     "distribution",
		argument: "DISTRIBUTION",
		columns: output.Columns("NAME", "name", "LOCKED", "locked", "SETTINGS", "settings", "FILES", "files",
			"DESCRIPTION", "description"),
		waits:  waitsForAll,
		fields: []fieldFlag{descriptionField()},
	}
}

func distributionCommand() command {
	distributions := distributionNoun()
	create := distributions.create().withFlags(func(f *pflag.FlagSet) {
		f.String("flavor", "",
			"start from the settings and installer answer file of this `FLAVOR`; see muster distribution flavors")
		annotate(f, namesKind, "flavor", "flavor")
		f.Bool("default", true, "with --flavor, add the answer file and its parameters")
		settingFlag(f)
	})

	return command{
		use:    "distribution",
		short:  "Define the operating systems to install on new machines",
		plural: "distributions",
		example: "  muster distribution create os --flavor debian\n" +
			"  muster distribution show os --download preseed.cfg > preseed.cfg\n" +
			"  muster distribution edit os --upload preseed.cfg=./preseed.cfg",
		sub: []command{
			distributions.list(),
			distributions.show().or(distributions.showContent()),
			create.or(distributions.createFrom()),
			distributions.edit().or(distributions.editLocked(), distributions.editContent()),
			distributions.delete(),
			{
				use:     "flavors [FLAVOR]",
				short:   "List the operating system flavors, or show the installer settings of one flavor",
				example: "  muster distribution flavors\n  muster distribution flavors debian -o yaml",
				run:     showFlavors,
			},
		},
	}
}

func showFlavors(s *session) error {
	cols := output.Columns("NAME", "name", "DESCRIPTION", "description", "PARAMETERS", "parameters")
	if len(s.args) == 0 {
		return command{route: "flavors.list", list: true, columns: cols}.call(s)
	}

	return command{route: "flavors.show", columns: cols}.call(s)
}

package cli

func roleNoun() noun {
	return noun{
		Type:     typeNamed("role"),
		word:     "role",
		argument: "ROLE",
		columns: columns("NAME", "name", "APPLICATIONS", "applications", "AFTER", "after", "LABELS", "labels",
			"DESCRIPTION", "description", "SELECTOR", "q"),
		waits: waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			{name: "selector", short: "l", field: "q", help: "hosts that have the role: see muster help selectors"},
			{
				name:  "app",
				field: "applications",
				help:  "application that the matching hosts get; may be repeated, and replaces the former ones",
				list:  true,
			},
			{
				name:  "after",
				field: "after",
				help:  "role whose hosts receive changes first; may be repeated, and replaces the former ones",
				list:  true,
			},
			{
				name:  "label",
				field: "labels",
				help:  "KEY=VALUE that the matching hosts get; may be repeated, and replaces the former labels",
				list:  true,
			},
		},
	}
}

func roleCommand() command {
	roles := roleNoun()
	create := roles.create()
	create.waits = waitsForAll

	return command{
		use:    "role",
		short:  "Assign applications, settings and labels to all hosts that match a selector",
		plural: "roles",
		example: "  muster role create web -l tier=web --app nginx\n" +
			"  muster setting set port=8080 --role web\n" +
			"  muster host list role:web",
		sub: []command{
			roles.list(),
			roles.show(),
			create,
			roles.edit(),
			roles.delete(),
		},
	}
}

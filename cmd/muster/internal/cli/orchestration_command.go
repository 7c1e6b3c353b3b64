package cli

func orchestrationNoun() noun {
	return noun{
		Type:     typeNamed("orchestration"),
		word:     "orchestration",
		argument: "ORCHESTRATION",
		columns: columns("NAME", "name", "OPERATIONS", "applicationsOperations", "SELECTOR", "query",
			"GROUPS", "orderedHostGroup", "DESCRIPTION", "description"),
		fields: []fieldFlag{descriptionField()},
	}
}

func pipelineNoun() noun {
	return noun{
		Type:     typeNamed("pipeline"),
		word:     "pipeline",
		argument: "PIPELINE",
		columns:  columns("NAME", "name", "STAGES", "stages", "DESCRIPTION", "description"),
		fields:   []fieldFlag{descriptionField()},
	}
}

func orchestrationCommand() command {
	n := orchestrationNoun()
	handlers := noun{
		Type:     typeNamed("orchestrationhandler"),
		word:     "handler",
		argument: "HANDLER",
		columns:  columns("NAME", "name", "TRIGGERS", "triggers"),
		fields:   []fieldFlag{{name: "trigger", field: "triggers", help: "key of a setting; may be repeated", list: true}},
	}

	return command{
		use:    "orchestration",
		short:  "Orchestrations: operations that hosts do, one host after the other",
		hidden: true,
		sub: append(n.runCommands(), n.show(), n.create().or(n.createFrom()), n.edit(), n.delete(),
			command{use: "handler", short: "Settings that trigger an orchestration", sub: handlers.verbs()}),
	}
}

func pipelineCommand() command {
	n := pipelineNoun()
	return command{
		use:    "pipeline",
		short:  "Pipelines: orchestrations and webhooks, one after the other",
		hidden: true,
		sub:    append(n.runCommands(), n.list(), n.show(), n.create().or(n.createFrom()), n.edit(), n.delete()),
	}
}

func jobCommand() command {
	n := noun{
		Type:     typeNamed("job"),
		word:     "job",
		argument: "JOB",
		columns: columns("NAME", "name", "ENABLED", "enabled", "CRON", "cron", "DATE", "date", "ACTION", "action",
			"SELECTOR", "q", "INPUT", "input", "NEXT", "nextRun", "OWNER", "owner", "RESULT", "lastResult",
			"ERROR", "lastError"),
		fields: []fieldFlag{
			descriptionField(),
			{name: "action", field: "action", help: "what to do: see muster job actions"},
			{name: "input", field: "input", help: "instead of a selector: path of one host"},
			{name: "cron", field: "cron", help: "when, as five fields of crontab, in UTC"},
			{name: "date", field: "date", help: "when, once: 2018-04-04T15:37:30.612+0200"},
			{name: "enabled", field: "enabled", help: "true or false"},
		},
		flags:    jobFlags,
		complete: func(s *session, doc map[string]any, _ string) error { return s.addJobSelection(doc) },
	}

	return command{
		use:     "job",
		short:   "Jobs: actions on hosts at a date, or by a cron expression",
		example: "  muster job create repair --action reapply-drift -l state:drifted --cron '0 3 * * *'",
		hidden:  true,
		sub:     append(n.verbs(), jobCommands()...),
	}
}

// Package cli implements the client commands of the muster program.
//
// DESIGN.md explains the rules for commands, and how to add a command.
//
// Most commands call the REST API, and a few work on local files, such as the data directory of a stopped node. Each
// command is declared as a value of type command, from which build creates the cobra command. A session holds the state
// of one invocation: its arguments and flags, the API client, and the output format. Results go to standard output.
// Progress, hints and warnings go to standard error.
//
// Reading a flag through session.text or session.on marks the flag as used. After a successful command, the user is
// warned about each flag that they passed but that nothing read. Use session.peek to look at a flag without marking it.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
	"github.com/muster-hq/muster/internal/slicesx"
)

// section is a heading in "muster --help", with its commands.
type section struct {
	title    string
	commands []command
}

// tree returns all client commands. Each is declared in the file NAME_command.go.
func tree() []section {
	return []section{
		{"Get started", []command{loginCommand(), initCommand(), statusCommand(), webCommand()}},
		{"Configure", []command{
			validateCommand(), renderCommand(), planCommand(), applyCommand(), exportCommand(), roleCommand(), appCommand(),
			libraryCommand(), settingCommand(), secretCommand(),
		}},
		{"Roll out", []command{
			promoteCommand(), revertCommand(), rolloutCommand(), revisionCommand(), approvalCommand(), workflowCommand(),
		}},
		{"Operate", []command{
			runCommand(), sshCommand(), logsCommand(), patchCommand(), rebootCommand(), searchCommand(), hostCommand(),
			driftCommand(), sessionCommand(), inventoryCommand(), vulnCommand(), reportCommand(),
		}},
		{"Add hosts", []command{
			tokenCommand(), agentCommand(), machineCommand(), platformCommand(), distributionCommand(),
		}},
		{"Administer", []command{
			orgCommand(), envCommand(), userCommand(), groupCommand(), apiKeyCommand(), auditCommand(), notificationCommand(),
			eventsCommand(),
		}},
		{"Run Muster", []command{clusterCommand(), backupCommand()}},
		{"Client", []command{
			logoutCommand(), whoamiCommand(), apiCommand(), versionCommand(), accountCommand(), contextCommand(),
		}},
	}
}

// Root returns the root command "muster" with all client commands. env looks up environment variables. others are
// additional commands, such as "server". Each is added below the command that its "parent" annotation names, or else
// comes first in the section of the help that its GroupID names.
func Root(version string, env func(string) string, others ...*cobra.Command) *cobra.Command {
	return RootFor(nil, version, env, others...)
}

// RootFor is like Root, but its result can only run the command line args. Creating the flags of all commands takes
// longer than most commands do, so if args names a command, the others get none.
func RootFor(args []string, version string, env func(string) string, others ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{
		Use:           "muster",
		Short:         "Keep hosts in their desired state",
		Long:          `Muster keeps hosts in their desired state. For a tour, run muster help getting-started.`,
		Version:       version,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          refuseUnknownCommand,
		RunE:          func(cmd *cobra.Command, _ []string) error { return printFirstSteps(cmd.OutOrStdout(), env) },
	}

	// The global flags are not persistent here, because "muster server" must not inherit them. The root still has to know
	// them, to find a command that comes after one.
	root.Flags().AddFlagSet(globalFlags())

	order := slicesx.Map(others, (*cobra.Command).Name)

	declared := map[*cobra.Command]command{}
	for _, section := range tree() {
		root.AddGroup(&cobra.Group{ID: section.title, Title: section.title + ":"})
		for _, c := range section.commands {
			cmd := c.build(env)
			cmd.GroupID = section.title
			declared[cmd] = c
			root.AddCommand(cmd)
			order = append(order, cmd.Name())
		}
	}

	for _, cmd := range others {
		parent, _, _ := root.Find(strings.Fields(cmd.Annotations["parent"])) // without the annotation it is the root
		parent.AddCommand(cmd)
		cmd.Args = func(cmd *cobra.Command, args []string) error { return checkArgumentCount(cmd, cmd.Use, args) }
	}

	root.AddCommand(helpTopics()...)
	root.SetCompletionCommandGroupID("Client")
	root.SetVersionTemplate("muster {{.Version}}\n")
	root.SetFlagErrorFunc(flagError)
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if cmd.Name() == cobra.ShellCompRequestCmd { // registering completions is slow, and cobra never frees them
			completeFlags(root, env)
		}
	}

	setHelp(root, order)
	addExamples(root)
	refuseUnknownTopics(root)

	only := namedCommand(root, args)
	for cmd, c := range declared {
		if c.addFlags(cmd, only) {
			addGlobalFlags(cmd)
		}
	}

	return root
}

// namedCommand returns the command that a command line runs. It returns nil if the line leads to help, completions or
// suggestions instead, which look at other commands too.
func namedCommand(root *cobra.Command, args []string) *cobra.Command {
	words, err := suggest.Normalize(root, args)
	if err != nil {
		return nil
	}

	cmd, _ := suggest.FindCommand(root, words)
	if cmd.HasSubCommands() || cmd.Name() == "help" {
		return nil
	}

	return cmd
}

// addGlobalFlags adds the global flags to a top-level command and its subcommands, except for those that it defines
// itself.
func addGlobalFlags(cmd *cobra.Command) {
	globalFlags().VisitAll(func(f *pflag.Flag) {
		if cmd.Flags().Lookup(f.Name) == nil {
			cmd.PersistentFlags().AddFlag(f)
		}
	})

	watchFlags(cmd.PersistentFlags())
}

// Execute runs a command line, prints its error, and returns the exit status.
func Execute(ctx context.Context, root *cobra.Command, args []string) int {
	err := run(ctx, root, args)

	var own *statusError
	if err != nil && !(errors.As(err, &own) && own.printed) {
		_, _ = fmt.Fprintln(root.ErrOrStderr(), "muster: "+output.OneLine(err.Error()))
	}

	return exitStatus(err)
}

func run(ctx context.Context, root *cobra.Command, args []string) error {
	args, err := suggest.Normalize(root, args)
	if err != nil {
		return usageError(err)
	}

	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		return withCommandAdvice(root, args, err)
	}

	return refuseHelpOfProgram(cmd)
}

// refuseHelpOfProgram returns a usage error if -h was probably meant for the remote program, as in "muster run web1 df
// -h". Cobra has printed the help in that case, and a script would otherwise see a success although nothing ran.
func refuseHelpOfProgram(cmd *cobra.Command) error {
	f := cmd.Flags()
	runsProgram := strings.Contains(cmd.Use, "ARGUMENT...")
	namesProgram := f.NArg() > 1 || (f.NArg() == 1 && f.Changed("selector"))
	if f.Changed("help") && runsProgram && namesProgram {
		return usagef("nothing was run, because -h or --help printed this help instead: write -- before the program")
	}

	return nil
}

// refuseUnknownTopics makes "muster help" fail for an unknown topic. By default, cobra would print the general help.
func refuseUnknownTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	help, _, err := root.Find([]string{"help"})
	if err != nil {
		return
	}

	help.Args = func(_ *cobra.Command, args []string) error {
		if _, rest := suggest.FindCommand(root, args); len(rest) > 0 {
			return usagef("there is no command or topic %q: %s", strings.Join(args, " "),
				cmp.Or(suggest.ForCommand(root, args), "muster --help lists them"))
		}

		return nil
	}
}

package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
	"github.com/muster-hq/muster/fsm/model"
)

// refuseUnknownCommand is the argument check of a command that only groups subcommands, where any argument is an
// unknown subcommand.
func refuseUnknownCommand(group *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}

	return usageError(suggest.UnknownSubcommand(group, args))
}

// withCommandAdvice adds advice to the error of a line such as "patch list", whose argument may be a guessed
// subcommand. Such a line runs first, because a host may have that name.
func withCommandAdvice(root *cobra.Command, args []string, err error) error {
	advice := suggest.ForFailedCommand(root, args)
	isMistake := exitStatus(err) == exitUsage || model.CodeOf(err) == model.NotFound
	if advice == "" || !isMistake || errors.Is(err, errNoTerminal) {
		return err
	}

	sentence := err.Error()
	if !strings.HasSuffix(sentence, "?") {
		sentence += "."
	}

	return &statusError{status: exitStatus(err), err: fmt.Errorf("%s Also, %s", sentence, advice)}
}

// flagError returns the error for a wrong flag, with advice if there is any. If the command is unknown too, that is the
// cause, and is reported instead.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return refuseUnknownCommand(cmd, args)
	}

	if missing, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		name := missing.GetFlag().Name
		if name == "check" {
			return usagef("--check needs the command of a health check: to preview a change, pass --dry-run")
		}

		_, help := pflag.UnquoteUsage(missing.GetFlag())
		return usagef("--%s needs a value: %s", name, help)
	}

	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return usageError(err)
	}

	typed := "--" + unknown.GetSpecifiedName()
	if letters := unknown.GetSpecifiedShortnames(); letters != "" {
		typed = "-" + letters
	}

	return usagef("unknown flag %s: %s", typed, suggest.ForFlag(cmd, typed))
}

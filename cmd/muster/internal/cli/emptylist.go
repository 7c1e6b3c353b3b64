package cli

import (
	"fmt"
	"strings"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

// emptyList describes the items of a list, for the message that replaces an empty table.
type emptyList struct {
	items string // what they are called
	hint  string // how to get the first one
}

// emptyLists returns the descriptions by command.
func emptyLists() map[string]emptyList {
	add := func(items, command string) emptyList { return emptyList{items, "To add one: muster " + command} }
	return map[string]emptyList{
		"agent list": {"machines that wait to be accepted",
			"To let machines ask: muster agent discovery on. For enrolled agents: muster host list -o wide"},
		"api-key list":       add("API keys", "api-key create NAME"),
		"app list":           {"applications", "To add one: muster library add NAME, or muster app create -f FILE"},
		"approval list":      {"requests", "To require approval in an environment: muster env gates --help"},
		"audit list":         {"audit records", "Every change adds one."},
		"backup list":        {"backups", "To save one: muster backup save FILE"},
		"cluster token list": add("join tokens", "cluster token create"),
		"context list":       add("contexts", "login --server URL"),
		"distribution list":  add("distributions", "distribution create NAME"),
		"env list":           add("environments", "env create NAME"),
		"group list":         {"groups", "To grant access: muster group add GROUP USER"},
		"host list":          {"hosts", "To add one, run the line that muster token create prints on its machine."},
		"inventory list": {
			"documents", "To collect one: muster inventory run HOST COMMAND. For hosts: muster host list",
		},
		"inventory runs":          {"runs", "To start one: muster inventory run HOST COMMAND"},
		"inventory view list":     {"views", "To add one, see muster inventory view --help"},
		"library list":            {"applications", "The library is part of the server."},
		"machine list":            add("machines", "machine provision HOST"),
		"notification deliveries": {"deliveries", "To send a test message: muster notification test NAME"},
		"notification list":       add("notifications", "notification create NAME --url URL --on EVENT"),
		"org list":                add("organizations", "org create NAME"),
		"platform list":           add("platforms", "platform create NAME"),
		"revision list":           {"revisions", "Every change to the desired state adds one, such as muster apply."},
		"role list":               add("roles", "role create NAME -l SELECTOR"),
		"rollout list":            {"rollouts", "Every change to hosts starts one, such as muster app install."},
		"secret list":             {"secrets at this level", "To add one: muster secret set KEY"},
		"session list":            {"sessions", "To start one: muster ssh HOST"},
		"setting list":            {"settings at this level", "To add one: muster setting set KEY=VALUE"},
		"token list":              add("enrollment tokens", "token create"),
		"user list":               add("users", "user create NAME"),
		"vuln list":               {"vulnerabilities", "To download the latest advisories: muster vuln update"},
		"workflow history":        {"runs", "To start one: muster workflow run NAME"},
		"workflow list":           add("workflows", "workflow create NAME -f FILE"),
	}
}

// noteEmptyList says that the command's list is empty, and how to add the first item.
func (s *session) noteEmptyList() {
	command := strings.TrimPrefix(s.cmd.CommandPath(), "muster ")
	list, ok := emptyLists()[command]
	filters := []string{"selector", "state", "since", "until", "actor"}
	switch {
	case !ok || s.variant != "":
		s.note("Nothing found.")
	case s.firstPassed(filters) != "" || (len(s.args) > 0 && s.cmd.Name() == "list"):
		s.note("No %s match.", list.items)
	case command == "setting list" || command == "secret list":
		level := s.levelArguments("env", "role", "host", "app", "platform", "distribution")
		s.note("No %s found. %s%s", list.items, list.hint, level)
		if level == "" {
			s.note("This level is the organization. To see the other levels: muster setting list --all")
		} else {
			s.note("To see inherited values: muster setting list --effective%s", level)
		}
	default:
		s.note("No %s found. %s", list.items, list.hint)
	}
}

// levelArguments returns the flags that the user has passed among names, each after a space. Without them, a
// suggested command would act on another level.
func (s *session) levelArguments(names ...string) string {
	var b strings.Builder
	for _, flag := range names {
		if s.cmd.Flags().Changed(flag) {
			fmt.Fprintf(&b, " --%s %s", flag, syntax.QuoteWord(s.peek(flag)))
		}
	}

	return b.String()
}

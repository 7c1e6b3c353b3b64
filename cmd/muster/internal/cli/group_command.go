package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// groupLevel is flagLevel for the group commands, whose first argument is a group.
func groupLevel(s *session) (string, error) {
	if len(s.args) > 0 {
		if err := checkGroupName(s.args[0]); err != nil {
			return "", err
		}
	}

	return flagLevel(s)
}

// checkGroupName refuses ComodIT's name for the deployers, because it sounds harmless.
func checkGroupName(name string) error {
	if name != model.GroupDeployers {
		return nil
	}

	return usagef("%s is ComodIT's name for the group deployers, whose members can run anything as root. "+
		"Specify readonly for people who only audit, or deployers if you mean that", name)
}

// groupsHelp lists the groups with their descriptions.
func groupsHelp() string {
	var b strings.Builder
	for _, group := range model.GroupNames() {
		fmt.Fprintf(&b, "\n  %-16s %s", model.GroupLabel(group), model.GroupDescription(group))
	}

	return b.String()
}

// warnOfRoot prints a warning if a group lets its new member run code as root.
func warnOfRoot(s *session, member, group string) {
	if model.GroupPermissions(model.StoredGroupName(group)).IsRoot() {
		s.warn("the group %s lets %s run anything as root on its hosts. For read-only access, use readonly.",
			output.OneLine(group), output.OneLine(member))
	}
}

// groupCommand declares "muster group", which adds, removes and lists the members of permission groups. The API
// replaces a group's whole member list, so add and remove read the list, modify it and write it back.
func groupCommand() command {
	type member struct {
		Username string `json:"username"`
	}
	change := func(verb, short string, changed func(users []member, user member) ([]member, error)) command {
		return command{
			use:   verb + " GROUP USER",
			short: short,
			long: short + `. Without --env or --host, this acts on the whole organization.

These are the groups:
` + groupsHelp(),
			route: "groups.update",
			level: groupLevel,
			in:    []string{"env", "host"},
			extra: 1,
			send: func(s *session, op client.Op) error {
				// The routes for an environment and a host have names of their own, so op no longer has the level.
				level, _ := groupLevel(s) // it has succeeded for op
				show := client.Op{Name: "groups.show", Level: level}
				if err := s.fill(&show, s.args[:1]); err != nil {
					return err
				}

				type group struct {
					Users []member `json:"users"`
				}
				err := client.Modify(s.ctx, s.cl, show, op, func(old group) (any, error) {
					users, err := changed(old.Users, member{s.args[1]})

					// Send an empty list instead of null when the last member is removed.
					return group{append([]member{}, users...)}, err
				})
				if err != nil || verb != "add" || s.on("dry-run") {
					return err
				}

				warnOfRoot(s, s.args[1], s.args[0])
				return noteInvited(s, show, s.args[1])
			},
		}
	}

	return command{
		use:   "group",
		short: "Grant permissions by adding users to groups",
		long: `Grant permissions by adding users to groups. Every organization, environment and host has the same
groups: see muster help permissions. To group hosts, use labels and roles instead.

These commands act on the organization unless you pass --env or --host.`,
		plural: "groups",
		example: `  muster group list
  muster group add readonly anna
  muster group add deployers anna --env Staging`,
		sub: []command{
			listGroupsCommand(),
			change("add", "Add a user to a group", func(users []member, user member) ([]member, error) {
				if slices.Contains(users, user) {
					return users, nil
				}

				return append(users, user), nil
			}),
			change("remove", "Remove a user from a group", func(users []member, user member) ([]member, error) {
				if !slices.Contains(users, user) {
					return nil, model.Errorf(model.NotFound, "%q is not in the group: check the name, --env and --host with "+
						"muster group list --all", user.Username)
				}

				return slices.DeleteFunc(users, func(u member) bool { return u == user }), nil
			}),
			{
				use:     "confirm USER",
				short:   "Confirm the invitation of a user whose account was created after the invitation",
				example: "  muster group list --invitations\n  muster group confirm anna",
				route:   "invitations.confirm",
				variants: []command{{
					when:  "reject",
					short: "delete the user's invitations instead",
					verb:  "delete",
					route: "invitations.delete"},
				},
			},
		},
	}
}

// noteInvited prints a note if the named user was only invited to the group instead of added, because the name may be
// misspelled.
func noteInvited(s *session, show client.Op, name string) error {
	now, err := receive[model.Group](s, show)
	if err != nil {
		return err
	}

	member, _ := slicesx.Find(now.Users, func(u model.User) bool { return u.Username == name })
	switch {
	case member.Accepted:
		s.note("%s has accepted, but the account is newer than the invitation. Check in muster group list --invitations "+
			"that it is the person you meant, and then run muster group confirm %s.", name, model.ShellWord(name))
	case member.Invited:
		s.note("%s is invited, and must accept by running muster account accept %s. Check the spelling, because Muster "+
			"does not reveal whether the user exists.", name, now.Organization)
	}

	return nil
}

func listGroupsCommand() command {
	return command{
		use:     "list [GROUP]",
		short:   "List the groups and their members",
		example: "  muster group list\n  muster group list admin --env Prod\n  muster group list --all",
		aliases: []string{"show"},
		in:      []string{"env", "host"},
		run: func(s *session) error {
			cols := output.Columns("NAME", "name", "USERS", "users", "KEYS", "applicationKeys")
			if len(s.args) > 0 {
				return command{route: "groups.show", level: groupLevel, columns: cols}.call(s)
			}

			return command{route: "groups.list", level: groupLevel, list: true, columns: cols}.call(s)
		},
		variants: []command{
			{
				when:  "all",
				use:   "list",
				short: "also list the groups of environments and hosts, and omit empty groups",
				route: "groups.tree.show",
				level: groupLevel,
				in:    []string{"env", "host"},
				send:  groupTree,
			},
			{
				when:  "invitations",
				use:   "list",
				short: "list the users who are invited to groups instead",
				route: "invitations.list",
				list:  true,
				columns: output.Columns("ID", "uuid", "USER", "username", "GROUP", "group", "ENVIRONMENT", "environment",
					"HOST", "host", "ACCEPTED", "accepted", "FULL NAME", "fullname", "BY", "by"),
			},
		},
	}
}

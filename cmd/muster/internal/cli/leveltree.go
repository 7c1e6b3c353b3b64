package cli

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// treeRow is a line of a table with the objects of all levels. Object is a group or a setting.
type treeRow struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Of          string `json:"of"` // role, application, platform or distribution
	Object      any    `json:"object"`

	role string // its name, if Of is a role
}

// printTree calls a route that returns objects nested by organization, environment and host. For tables and CSV, rows
// flattens the tree into one line per object. Other formats print the response itself.
func printTree[T any](s *session, op client.Op, rows func(tree T) []treeRow, cols []output.Column) error {
	whole, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if !s.out.IsTabular() && s.out.Format != output.CSV {
		return s.out.PrintOne(whole, output.Columns("ORGANIZATION", "organization"))
	}

	var tree T
	if err := json.Unmarshal(whole, &tree); err != nil {
		return fmt.Errorf("reading the tree: %w", err)
	}

	return printStructs(s, rows(tree), cols)
}

func rowsOf[T any](env, host, of string, objects []T) []treeRow {
	return slicesx.Map(objects, func(o T) treeRow { return treeRow{Environment: env, Host: host, Of: of, Object: o} })
}

// groupTree prints the groups of all levels that have members.
func groupTree(s *session, op client.Op) error {
	return printTree(s, op, func(tree model.GroupTree) []treeRow {
		rows := rowsOf("", "", "", tree.GroupViews)
		for _, e := range tree.EnvironmentGroupViews {
			rows = append(rows, rowsOf(e.Environment, "", "", e.GroupViews)...)
			for _, h := range e.HostGroupViews {
				rows = append(rows, rowsOf(e.Environment, h.Host, "", h.GroupViews)...)
			}
		}

		return rows
	}, output.Columns("GROUP", "object.name", "ENVIRONMENT", "environment", "HOST", "host", "USERS",
		"object.users", "KEYS", "object.applicationKeys"))
}

// levelSettings has the settings of all levels.
type levelSettings struct {
	model.SettingTree
	Roles []roleSettings `json:"roles"` // the API's tree is ComodIT's, which has no roles
}

type roleSettings struct {
	Role     string          `json:"role"`
	Settings []model.Setting `json:"settings"`
}

// readLevelSettings calls the route of the tree of settings, and adds the settings of roles.
func (s *session) readLevelSettings(op client.Op) (levelSettings, error) {
	tree := levelSettings{Roles: []roleSettings{}}
	if err := s.cl.Call(s.ctx, op, &tree.SettingTree); err != nil {
		return tree, err
	}

	roles, err := s.cl.ListRoles(s.ctx, op.Params["org"], client.WithObfuscate(!s.on("show-secrets")))
	for _, role := range roles {
		tree.Roles = append(tree.Roles, roleSettings{role.Name, role.Settings})
	}

	return tree, err
}

func levelColumns() []output.Column {
	return output.Columns("KEY", "object.key", "VALUE", "object.value", "ENVIRONMENT", "environment", "HOST", "host",
		"OF", "of")
}

// settingTree prints the settings of all levels.
func settingTree(s *session, op client.Op) error {
	tree, err := s.readLevelSettings(op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(model.ToJSON(tree))
	}

	columns := append(levelColumns(), output.Columns("ADD", "object.add", "LINK", "object.link")...)
	return printStructs(s, settingRows(tree), columns)
}

// secretTree prints the secrets of all levels.
func secretTree(s *session, op client.Op) error {
	tree, err := s.readLevelSettings(op)
	if err != nil {
		return err
	}

	rows := slices.DeleteFunc(settingRows(tree), func(row treeRow) bool { return !isSecret(model.ToJSON(row.Object)) })
	return printStructs(s, rows, levelColumns())
}

// settingRows flattens an organization's settings into one row per setting, each with the level that defines it.
func settingRows(tree levelSettings) []treeRow {
	// The arguments of rowsOf are the environment, the host and the owning object. They are "" above that level.
	rows := rowsOf("", "", "", tree.Settings)
	for _, role := range tree.Roles {
		for _, row := range rowsOf("", "", "role "+role.Role, role.Settings) {
			row.role = role.Role
			rows = append(rows, row)
		}
	}

	for _, p := range tree.Platforms {
		rows = append(rows, rowsOf("", "", "platform "+p.Platform, p.Settings)...)
	}

	for _, d := range tree.Distributions {
		rows = append(rows, rowsOf("", "", "distribution "+d.Distribution, d.Settings)...)
	}

	for _, e := range tree.Environments {
		rows = append(rows, rowsOf(e.Environment, "", "", e.Settings)...)
		for _, h := range e.Hosts {
			rows = append(rows, rowsOf(e.Environment, h.Host, "", h.Settings)...)
			for _, a := range h.Applications {
				rows = append(rows, rowsOf(e.Environment, h.Host, "application "+a.Application, a.Settings)...)
			}

			if p := h.Platform; p != nil {
				rows = append(rows, rowsOf(e.Environment, h.Host, "platform "+p.Platform, p.Settings)...)
			}

			if d := h.Distribution; d != nil {
				rows = append(rows, rowsOf(e.Environment, h.Host, "distribution "+d.Distribution, d.Settings)...)
			}
		}
	}

	return rows
}

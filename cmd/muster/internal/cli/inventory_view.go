package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const viewHelp = `Compute reports from the inventory documents of all hosts. A view is a CouchDB map function with an
optional reduce function, in a directory with this layout:

  _design/DESIGN/views/VIEW/map.js      function(doc) { emit(doc.facts.os, 1); }
  _design/DESIGN/views/VIEW/reduce.js   _count, _sum, _stats, or function(keys, values, rereduce) { ... }

doc describes one host. It has the fields system_name and environment, and a field for each
inventory command, such as facts, packages or facter. A view is computed when you query it, and must
finish within 10 seconds.`

// viewCommand declares "muster inventory view". A view is a report that JavaScript map and reduce functions compute
// from the hosts' inventory documents.
func viewCommand() command {
	const example = "  muster inventory view load ./_design\n  muster inventory view query reports/by_os --group"
	return command{
		use:     "view",
		aliases: []string{"views"},
		short:   "Compute reports from the inventory with JavaScript",
		long:    viewHelp,
		example: example,
		sub: []command{
			{
				use:     "load DIR",
				short:   "Load views from a directory, replacing design documents with the same names",
				long:    viewHelp,
				example: "  muster inventory view load ./_design",
				route:   "inventory.designs.load",
				extra:   1,
				send:    loadDesigns,
			},
			{use: "list", short: "List the views", route: "inventory.designs.list", send: listViews},
			{
				use:     "query DESIGN/VIEW",
				aliases: []string{"show"},
				short:   "Compute a view, and print its rows",
				run:     queryView,
				flags:   viewFlags,
				example: "  muster inventory view query system_records/by_name\n" +
					"  muster inventory view query reports/by_os --group -l env:prod -o csv",
			},
			{use: "delete DESIGN", short: "Delete a design document with its views", route: "inventory.designs.delete"},
		},
	}
}

func viewFlags(f *pflag.FlagSet) {
	selectorFlag(f)
	f.String("key", "", "show only rows with this `KEY`, as JSON or a plain string")
	f.String("startkey", "", "show only rows starting at this `KEY`")
	f.String("endkey", "", "show only rows up to this `KEY`")
	f.Bool("descending", false, "reverse the order; --startkey is then the greater key")
	f.Bool("reduce", true, "use the reduce function, if the view has one")
	f.Bool("group", false, "reduce the rows of each key separately instead of all rows together")
	f.Int("group-level", 0, "group list keys by their first `N` elements, and reduce each group")
	f.Int("limit", 0, "show at most `N` rows (default: all)")
}

// readDesigns collects the files DESIGN/views/VIEW/map.js and reduce.js below dir into design documents, which are
// named sets of CouchDB-style views. It matches absolute paths, so dir may also be the directory of a single design or
// view. Finding no files is an error.
func readDesigns(dir string) (out spec.Designs, err error) {
	root, err := filepath.Abs(dir)
	if err != nil {
		return out, err
	}

	byName := map[string]map[string]model.View{}
	err = fs.WalkDir(os.DirFS(root), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		file := filepath.Join(root, path)
		parts := strings.Split(filepath.ToSlash(file), "/")
		if len(parts) < 4 || parts[len(parts)-3] != "views" || (e.Name() != "map.js" && e.Name() != "reduce.js") {
			return nil
		}

		design := parts[len(parts)-4]
		name := parts[len(parts)-2]
		if byName[design] == nil {
			byName[design] = map[string]model.View{}
		}

		source, err := os.ReadFile(file)
		view := byName[design][name]
		text := strings.TrimRight(string(source), " \t\r\n")
		if e.Name() == "map.js" {
			view.Map = text
		} else {
			view.Reduce = text
		}

		byName[design][name] = view
		return err
	})
	if err == nil && len(byName) == 0 {
		err = errors.New("it contains no file DESIGN/views/VIEW/map.js: see muster inventory view --help")
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		out.Designs = append(out.Designs, spec.Design{Name: name, Views: byName[name]})
	}

	return out, err
}

func loadDesigns(s *session, op client.Op) (err error) {
	if op.Body, err = readDesigns(s.args[0]); err != nil {
		return usageError(fmt.Errorf("read the directory %s: %w", s.args[0], err))
	}

	if err = listViews(s, op); err == nil && s.out.IsTabular() {
		s.reported = true
		s.note("loaded into organization %s; compute one with muster inventory view query DESIGN/VIEW",
			output.OneLine(op.Params["org"]))
	}

	return err
}

// listViews calls an operation that returns design documents, and prints their views.
func listViews(s *session, op client.Op) error {
	designs, err := client.List[spec.Design](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	type row struct {
		Name    string `json:"name"`
		Reduces bool   `json:"reduces"`
		model.View
	}

	var rows []row
	for _, d := range designs {
		for _, name := range slices.Sorted(maps.Keys(d.Views)) {
			rows = append(rows, row{d.Name + "/" + name, d.Views[name].Reduce != "", d.Views[name]})
		}
	}

	return printStructs(s, rows, output.Columns("VIEW", "name", "REDUCES", "reduces"))
}

// queryView computes the view DESIGN/VIEW over the selected hosts and prints its rows. The HOST column is omitted if
// the rows have no host.
func queryView(s *session) error {
	design, view, _ := strings.Cut(s.args[0], "/")
	if design == "" || view == "" {
		return usagef("specify the view as DESIGN/VIEW: see muster inventory view list")
	}

	op, err := s.operation("inventory.designs.views.show", []string{design, view})
	if err != nil {
		return err
	}

	op.Query.Set("q", s.selector(s.text("selector")))
	result, err := receive[spec.ViewResult](s, op)
	if err != nil {
		return err
	}

	for _, w := range result.Warnings {
		s.warn("%s", output.OneLine(w))
	}

	cols := output.Columns("HOST", "id", "KEY", "key", "VALUE", "value")
	if len(result.Rows) > 0 && result.Rows[0].ID == "" {
		cols = cols[1:]
	}

	return printStructs(s, result.Rows, cols)
}

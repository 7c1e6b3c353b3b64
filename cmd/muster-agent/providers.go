package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"text/tabwriter"

	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/fsm/model"
)

// choice is the provider of a resource type.
type choice struct {
	Type string `json:"collection"`
	resource.Provider
}

func listProviders(ctx context.Context, all []resource.Type) (choices []choice) {
	for _, c := range all {
		if d, ok := c.(resource.Detector); ok {
			p := d.Provider(ctx)
			p.Name = cmp.Or(p.Name, "none")
			choices = append(choices, choice{c.Name(), p})
		}
	}

	return choices
}

func logProviders(ctx context.Context, log *slog.Logger, all []resource.Type) {
	for _, c := range listProviders(ctx, all) {
		log.Info("chose a provider", "collection", c.Type, "provider", c.Name, "reason", c.Reason)
	}
}

// withProviders adds the providers of resource types to the facts of a machine.
type withProviders struct {
	inventory.Machine
	types []resource.Type
}

// Facts implements inventory.Machine.
func (m withProviders) Facts() map[string]any {
	facts := m.Machine.Facts()
	for _, c := range listProviders(context.Background(), m.types) {
		facts["provider."+c.Type] = c.Name
		facts["providerReason."+c.Type] = model.PlainText(c.Reason)
	}

	return facts
}

// providersCommand implements "muster-agent providers". For each resource type that can use different tools, such as
// apt or dnf for packages, it prints which tool (the provider) was chosen and why.
func providersCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	var f runFlags
	fs := flag.NewFlagSet("muster-agent providers", flag.ContinueOnError)
	fs.StringVar(&f.root, "root", "", "`DIR` that the agent treats as the root of the file system")
	f.manager.define(fs)
	form := fs.String("o", "table", "`FORMAT` of the output: table or json")
	if err := parseWithConfig(fs, args, stderr); err != nil {
		return withRootHint(err)
	}

	if *form != "table" && *form != "json" {
		return usageError(fmt.Sprintf("-o %s is not known; use table or json", *form))
	}

	all, closeAll, err := resourceTypes(f.root, f.state, f.manager, nil) // no file contents are needed
	if err != nil {
		return err
	}

	defer closeAll()

	if *form == "json" {
		out := json.NewEncoder(stdout)
		out.SetIndent("", "  ")
		return out.Encode(listProviders(ctx, all))
	}

	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "COLLECTION\tPROVIDER\tREASON")
	for _, c := range listProviders(ctx, all) {
		fmt.Fprintf(table, "%s\t%s\t%s\n", c.Type, c.Name, c.Reason)
	}

	return table.Flush()
}

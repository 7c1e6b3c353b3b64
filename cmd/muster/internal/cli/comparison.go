package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

// onlyFlag adds the flag that limits a command to a part of a directory.
func onlyFlag(f *pflag.FlagSet) {
	f.StringSlice("only", nil,
		"include only the objects at or below this `PATH`, such as applications/web; may be repeated")
}

// siteDirectory returns the directory of the site in the argument, or else the current directory.
func (s *session) siteDirectory() (string, error) {
	dir := cmp.Or(strings.Join(s.args, ""), ".")
	if filepath.Base(dir) == site.SiteFile {
		dir = filepath.Dir(dir)
	}

	if site.IsSite(dir) {
		return dir, nil
	}

	if _, err := os.Stat(filepath.Join(dir, "definition.json")); err == nil {
		return "", usagef("%s has ComodIT's layout, and is not a site: import it with ComodIT's client, and then "+
			"create a site with muster export", dir)
	}

	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return "", usagef("%s is a file, but a site is a directory with a %s: specify the directory; for a single "+
			"application, use muster app create -f %[1]s or muster app edit -f %[1]s", dir, site.SiteFile)
	}

	return "", usagef("%s is not a site, because it has no %s: specify the directory of a site, or create one with "+
		"muster init", dir, site.SiteFile)
}

// readDirectory reads the site in dir, restricted to the paths in --only.
//
// The target organization is the one in --org, else the one that the directory names, else the default.
func (s *session) readDirectory(dir string) (*site.Tree, error) {
	tree, err := s.readSite(dir)
	if err != nil {
		return nil, err
	}

	s.org = cmp.Or(s.text("org"), tree.Organization)
	org, err := s.organizationFor(dir)
	if err != nil {
		return nil, err
	}

	if org != tree.Organization {
		tree.Rename(org)
	}

	if err := s.checkOnly(tree); err != nil {
		return nil, err
	}

	return tree.Only(s.list("only")...), nil
}

// comparison is a directory compared with the server.
type comparison struct {
	local   *site.Tree
	server  *site.Tree // nil if the organization does not exist
	all     []site.Difference
	missing []string // secrets whose values neither has

	site            *siteComparison
	newOrganization bool
}

// compare reads dir, and compares it with the server.
func (s *session) compare(dir string) (c comparison, err error) {
	if c.local, err = s.readDirectory(dir); err != nil {
		return c, err
	}

	return s.compareWithServer(c.local)
}

// compareWithServer fetches an organization from the server and computes how the local configuration differs from it.
// It fetches secret values only if the comparison needs them. A missing organization is not an error, and sets
// newOrganization.
func (s *session) compareWithServer(local *site.Tree) (c comparison, err error) {
	c.local = local

	// Read the records before the objects. An apply in between then makes the server refuse this one.
	records, err := s.siteRecords(local.Organization)
	if err != nil {
		return c, err
	}

	server, err := s.fetchComparable(local, false)
	if err == nil && site.NeedsSecrets(c.local, server) {
		server, err = s.fetchComparable(local, true)
	}

	switch {
	case model.CodeOf(err) == model.NotFound:
		server = nil
	case err != nil:
		return c, err
	default:
		server = server.Only(s.list("only")...)
	}

	s.noteWarnings(local.IgnoredFiles())
	c.missing = site.MissingSecrets(c.local, server)
	c.server = server
	c.newOrganization = server == nil

	if c.site, err = s.compareSite(local, server, records); err != nil {
		return c, err
	}

	c.all = c.site.Differences
	return c, nil
}

// fetchComparable fetches the organization of a local tree. Objects that a site renames already have their new paths.
func (s *session) fetchComparable(local *site.Tree, secrets bool) (*site.Tree, error) {
	how := site.FetchOptions{Secrets: secrets, SealedDigests: true}
	server, err := s.fetchTree(local.Organization, how)
	if err != nil {
		return nil, err
	}

	return server.WithRenames(local), nil
}

// checkOnly returns an error if a path in --only names nothing that the directory describes.
func (s *session) checkOnly(tree *site.Tree) error {
	for _, path := range s.list("only") {
		part := tree.Only(path)
		if len(part.Objects) == 0 && !part.HasCollection() {
			return usagef(
				"--only %s: the directory declares nothing at this path: specify an object or a type of object, such as "+
					"applications/web or roles", path)
		}
	}

	return nil
}

func (s *session) fetchTree(org string, how site.FetchOptions) (*site.Tree, error) {
	line := s.statusLine()
	defer line.clear()
	how.Progress = func(n int) { line.set(fmt.Sprintf("%d objects read", n)) }
	return site.Fetch(s.ctx, s.cl, org, how)
}

func (s *session) noteMissing(secrets []string) {
	for _, name := range secrets {
		s.note("%s", output.OneLine("warning: neither the directory nor the server has the value of the secret "+name))
	}
}

// printApplied prints a line for each difference that was applied.
func (s *session) printApplied(all []site.Difference) error {
	for _, d := range all {
		text := d.Path
		if s.out.IsDocument() {
			break
		}

		if s.out.IsTabular() {
			separator := " "
			if d.AwaitsPlatform() {
				separator = " is being "
			}

			text = d.Title() + separator + map[string]string{
				site.Create: "created",
				site.Update: "updated",
				site.Delete: "deleted",
			}[d.Action] + changedSettings(d)
		}

		if _, err := fmt.Fprintln(s.out.W, output.OneLine(text)); err != nil {
			return err
		}
	}

	return nil
}

// changedSettings returns the settings that a difference changes, as in ": settings/port, settings/level", or "".
func changedSettings(d site.Difference) string {
	var names []string
	for _, f := range d.Fields {
		if strings.HasPrefix(f.Name, "settings/") {
			names = append(names, f.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}

	return ": " + strings.Join(names, ", ")
}

// printDifferences prints differences. Tables have a line for each object and field, and diffs of strings.
func (s *session) printDifferences(all []site.Difference) error {
	if s.out.IsDocument() || s.out.Format == "name" {
		items := make([]json.RawMessage, 0, len(all))
		for _, d := range all {
			b, err := json.Marshal(d)
			if err != nil {
				return fmt.Errorf("printing: %w", err)
			}

			items = append(items, b)
		}

		return s.printList(items, output.Columns("PATH", "path"))
	}

	_, err := io.WriteString(s.out.W, differencesText(all))
	return err
}

func writeDifferences(b *strings.Builder, all []site.Difference) {
	for _, d := range all {
		sign := map[string]string{site.Create: "+", site.Update: "~", site.Delete: "-"}[d.Action]
		fmt.Fprintf(b, "%s %s\n", sign, output.OneLine(d.Title()))
		for _, f := range d.Fields {
			writeField(b, f)
		}
	}
}

// writeField writes how a field differs: as a diff if there is one, or else as "server value -> local value".
func writeField(b *strings.Builder, f site.Field) {
	if f.Diff != "" {
		fmt.Fprintf(b, "    %s:\n", output.OneLine(f.Name))
		for line := range strings.Lines(f.Diff) {
			fmt.Fprintf(b, "      %s\n", output.OneLine(strings.TrimSuffix(line, "\n")))
		}

		return
	}

	sides := [2]string{}
	for i, v := range []any{f.Server, f.Folder} {
		doc, err := json.Marshal(v)
		if err != nil || v == nil {
			doc = []byte("(none)")
		}

		sides[i] = string(doc)
	}

	fmt.Fprintf(b, "    %s: %s -> %s\n", output.OneLine(f.Name), output.OneLine(sides[0]), output.OneLine(sides[1]))
}

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

func initCommand() command {
	return command{
		use:    "init [DIR]",
		short:  "Create a site: a directory of YAML files that declare your desired state",
		run:    initSite,
		access: offline,
		long: `Create a site, which is a directory of YAML files that declare the desired state of your hosts. It
plays the role of an Ansible playbook repository: you keep it in Git, preview it with muster plan
and apply it with muster apply.

The new site works as it is. It contains a commented muster.yaml, an example application, and JSON
Schemas for completion and validation in your editor. DIR defaults to the current directory.

Git ignores the schemas, which are in .schema. To get them after you clone a site or upgrade Muster,
run muster init again. In an existing site, it writes only the schemas.

To start from an organization's current configuration instead, use muster export.`,
		example: `  muster init site
  muster plan site
  muster apply site`,
	}
}

// siteTemplate is the muster.yaml of muster init, with the names of site and organization.
const siteTemplate = `# yaml-language-server: $schema=.schema/site.json
# For completion in your editor, run muster init after you clone this site.
# Check: muster validate. See the plan: muster plan. Apply: muster apply.
site: %s # apply deletes only what this site owns
organization: %s

# Values for all hosts. Environments, roles and hosts override them.
settings:
  greeting: Welcome
  # password: !env PASSWORD # a secret; also !file PATH, or what muster secret seal prints

# environments:
#   Prod:
#     drift: enforce
#     waves: {batch: 25%%, maxFailures: 1}

# A host has the applications and settings of its roles, now and later.
# To try it: muster host label HOST role=example
roles:
  example:
    hosts: label.role:example # or "*" for all hosts; see muster help selectors
    applications: [motd]
  web:
    hosts: label.role:web
    applications: [nginx] # not in applications/, so it comes from the library: see muster library list
    settings:
      nginx_sites: [{name: www}] # see muster library show nginx

# Only hosts that need something of their own.
# hosts:
#   Prod/web1: {settings: {greeting: Hello}}
`

const applicationTemplate = `# yaml-language-server: $schema=../.schema/application.json
description: The message of the day
defaults: {greeting: Hello}
# packages: [cron]
# services: [cron]
files:
  - path: /etc/motd
    content: |
      ${greeting} to ${_host.name}. Muster manages this machine.
`

// initSite implements "muster init". It writes a starter site: muster.yaml, one application and JSON Schemas. In an
// existing site, it only writes the schemas. It replaces no other file.
func initSite(s *session) error {
	// The directory is the optional argument, or else the current one.
	dir := cmp.Or(append(s.args, ".")...)
	if sitedir.IsSite(dir) {
		if err := writeSchemas(dir); err != nil {
			return err
		}

		s.note("the site exists already, so only the schemas in %s were updated", filepath.Join(dir, ".schema"))
		return nil
	}

	abs, err := filepath.Abs(dir)
	if err != nil {
		return usageError(err)
	}

	org, err := s.configuredOrganization(dir)
	if err != nil {
		return err
	}

	org = cmp.Or(org, "acme")

	// Name the site after its directory, if that is a valid name.
	name := filepath.Base(abs)
	if model.CheckName("site", name) != nil {
		name = org
	}

	files := map[string][]byte{
		sitedir.SiteFile:         fmt.Appendf(nil, siteTemplate, model.ToJSON(name), model.ToJSON(org)),
		"applications/motd.yaml": []byte(applicationTemplate),
	}

	for name := range files {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return model.Errorf(model.Conflict,
				"%s exists already, or cannot be read: choose another directory; nothing was written", filepath.Join(dir, name))
		}
	}

	if err := writeFiles(dir, files); err != nil {
		return fmt.Errorf("writing the site: %w", err)
	}

	if err := writeSchemas(dir); err != nil {
		return err
	}

	s.note("%s",
		output.OneLine(fmt.Sprintf("Created the site %q for organization %s. Edit %s, and then run: muster plan %s",
			name, org, filepath.Join(dir, sitedir.SiteFile), dir)))
	return nil
}

// writeSchemas writes the JSON Schemas for editors into the site in dir, where Git ignores them.
func writeSchemas(dir string) (err error) {
	files := map[string][]byte{".schema/.gitignore": []byte("*\n")}
	for _, kind := range []string{"site", "application"} {
		if files[".schema/"+kind+".json"], err = sitedir.Schema(kind); err != nil {
			return err
		}
	}

	return writeFiles(dir, files)
}

// writeFiles writes files below dir, and creates their directories. Neither a name nor a symbolic link can lead out of
// dir. Everyone may read the files.
func writeFiles(dir string, files map[string][]byte) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // it has no secrets
		return err
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // only the directory is open

	for _, name := range slices.Sorted(maps.Keys(files)) {
		file := filepath.Join(".", name)
		if err := root.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}

		if err := root.WriteFile(file, files[name], 0o644); err != nil {
			return err
		}
	}

	return nil
}

package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// configuredOrganization returns the organization in --org, in the muster.yaml of the directory dir, in MUSTER_ORG or
// in the context, in this order. It returns "" if none of them names one.
func (s *session) configuredOrganization(dir string) (string, error) {
	if org := s.text("org"); org != "" {
		return org, nil
	}

	org, err := organizationOfSite(dir)
	if err != nil || org != "" {
		return org, err
	}

	return cmp.Or(s.env("MUSTER_ORG"), s.defaultsLogin().Organization), nil
}

// organizationOfSite returns the organization that the site in dir names, or "" if dir is not a site.
func organizationOfSite(dir string) (string, error) {
	path := filepath.Join(dir, sitedir.SiteFile)
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return "", nil //nolint:nilerr // most directories are not sites
	}

	var site struct {
		Organization string `yaml:"organization"`
	}

	// Falling back to the context could send the command to another organization than the user has in mind.
	const unreadable = "cannot read the organization in %s: correct the file, or pass --org: %w"
	text, err := os.ReadFile(path)
	if err != nil {
		return "", usagef(unreadable, path, err)
	}

	if err := yaml.Unmarshal(text, &site); err != nil {
		return "", usagef(unreadable, path, err)
	}

	return site.Organization, nil
}

// inOrganization returns a command's run function that finds the organization and passes it on.
func inOrganization(run func(s *session, org string) error) func(s *session) error {
	return func(s *session) error {
		org, err := s.organization()
		if err != nil {
			return err
		}

		return run(s, org)
	}
}

// organization returns the organization that the command acts on.
func (s *session) organization() (string, error) { return s.organizationFor(".") }

// organizationFor returns the configured organization for a directory, or else the user's only organization.
func (s *session) organizationFor(dir string) (string, error) {
	if s.org != "" {
		return s.org, nil
	}

	org, err := s.configuredOrganization(dir)
	if err == nil && org == "" {
		org, err = s.onlyOrganization()
	}

	s.org = org
	return org, err
}

func (s *session) onlyOrganization() (string, error) {
	orgs, err := s.cl.Direct().ListOrganizations(s.ctx, client.WithObfuscate(true)) // reading secrets would be audited
	if err != nil {
		return "", err
	}

	names := slicesx.Map(orgs, func(org model.Organization) string { return org.Name })
	return onlyName(names, "organization",
		"pass --org, set MUSTER_ORG, or run muster context set --org NAME", "muster org create NAME")
}

// environment returns the environment for a request that needs one: the environment in --env, or else the environment
// of host unless that is "", or else the organization's only environment.
//
// It must never decide the level of a setting or a permission. Only flags do that: see flagLevel.
func (s *session) environment(host string) (string, error) {
	if env := s.text("env"); env != "" {
		return env, nil
	}

	if host == "" {
		return s.onlyEnvironment()
	}

	found, err := s.findHost(host)
	if model.CodeOf(err) == model.NotFound {
		// The history of a deleted host is still available.
		if env, envErr := s.onlyEnvironment(); envErr == nil {
			return env, nil
		}

		switch envs := s.environmentsOfDeleted(host); {
		case len(envs) == 1:
			return envs[0], nil
		case len(envs) > 1:
			return "", fmt.Errorf("%w: for the history of a deleted host, pass --env %s", err, strings.Join(envs, " or "))
		}
	}

	return found.Environment, err
}

// environmentsOfDeleted returns the environments from which a host with this name was deleted. It returns none if the
// deleted hosts can't be listed, because the caller already has a better error to report.
func (s *session) environmentsOfDeleted(name string) (envs []string) {
	deleted, _ := s.cl.Direct().ListDeletedHosts(s.ctx, s.org)
	for _, host := range deleted {
		if host.Host == name {
			envs = append(envs, host.Environment)
		}
	}

	return model.Union(envs)
}

func (s *session) onlyEnvironment() (string, error) {
	org, err := s.organization()
	if err != nil {
		return "", err
	}

	names, err := s.environmentNames(org)
	if err != nil {
		return "", err
	}

	return onlyName(names, "environment", "pass --env", "muster env create NAME")
}

// onlyName returns the only element of names. If there are several, the error says how to choose one. If there is none,
// it names the command that creates one.
func onlyName(names []string, kind, choose, create string) (string, error) {
	switch {
	case len(names) == 0:
		return "", usagef("there is no %s that you can list: %s, or create one with %s", kind, choose, create)
	case len(names) > 1:
		return "", usagef("there are several %ss (%s): %s", kind, someHosts(names), choose)
	}

	return names[0], nil
}

func (s *session) environmentNames(org string) (names []string, err error) {
	envs, err := s.cl.Direct().ListEnvironments(s.ctx, org, client.WithObfuscate(true)) // reading secrets would be audited
	for _, env := range envs {
		names = append(names, env.Name)
	}

	return names, err
}

package cli

import (
	"errors"
	"fmt"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// secretMode says whether a command reads the secrets that a site refers to. The server treats a secret that wasn't
// read as unchanged, so an apply must always use readSecrets.
type secretMode int

const (
	readSecrets secretMode = iota
	skipSecrets
	readSecretsIfPermitted // only if the server lets the caller compare them
	distrustSite           // like skipSecrets, for a branch that may try to reach secrets in other ways
)

func (s *session) secretModeOfPlan() secretMode {
	switch {
	case s.on("no-secrets"):
		return distrustSite
	case s.cmd.Flags().Changed("no-secrets"):
		return readSecrets
	}

	return readSecretsIfPermitted
}

// lacksSecretsPermission reports whether the server says that the caller may not compare a site's secrets. It leaves
// errors to the comparison that follows.
func (s *session) lacksSecretsPermission(tree *sitedir.Site) bool {
	organization := tree.Encode(site.Contents{})[:1]
	request := model.SiteRequest{Site: tree.Site, Objects: organization}
	compared, err := s.cl.Direct().CompareSite(s.ctx, tree.Organization, request)
	return err == nil && compared.HidesSecrets
}

// hasUnreadNewSecrets reports whether the server can't try the site, because it has no value for an unread secret.
func (c *comparison) hasUnreadNewSecrets() bool {
	return len(c.plan.Site.MissingSecrets) > 0 && len(c.local.UnreadSecrets()) > 0
}

// uncomparedText returns the lines that say what a plan without secrets doesn't know, or "".
func (c *comparison) uncomparedText() string {
	paths := c.local.UnreadSecrets()
	if len(paths) == 0 {
		return ""
	}

	subject := fmt.Sprintf("%d secrets were", len(paths))
	if len(paths) == 1 {
		subject = "1 secret was"
	}

	text := subject + " not compared: " + output.OneLine(model.SomeNames(paths)) + "\n"
	if c.hasUnreadNewSecrets() {
		text += "The hosts were not checked, because that needs the values of new secrets: " +
			output.OneLine(model.SomeNames(c.plan.Site.MissingSecrets)) + "\n"
	}

	return text
}

// uncomparedSecretsError returns a more precise refusal if the ID in --plan is valid only for the site without its
// secrets. Otherwise it returns nil.
func (c *comparison) uncomparedSecretsError(s *session) error {
	if s.peek("plan") == "" || model.CodeOf(c.refusal) != model.Conflict || c.plan.DryRun {
		return nil
	}

	masked, err := s.readSite(c.local.Dir, skipSecrets)
	if err != nil || len(masked.UnreadSecrets()) == 0 {
		return err
	}

	masked.Rename(c.local.Organization)
	request := c.request
	request.Objects = masked.Encode(site.Contents{})
	_, err = s.cl.DryRun().ApplySite(s.ctx, c.local.Organization, request, siteOptions(s)...)
	if _, isAccepted := errors.AsType[*client.PlanError](err); !isAccepted {
		return nil
	}

	return model.Errorf(model.Conflict, "this apply would write a secret that the plan did not compare (among %s); "+
		"nothing was done: review muster plan --no-secrets=false, and pass that plan's ID",
		model.SomeNames(masked.UnreadSecrets()))
}

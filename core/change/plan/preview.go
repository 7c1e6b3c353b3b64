package plan

import (
	"errors"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Preview renders the template text for a host without storing anything. It uses the settings of the installed
// application appName, or of the host's "platform" or "distribution" if machinePart names one, or else the host's own
// settings. Values that the permission check see hides are masked.
//
// It returns a NotFound error for an unknown host or application, and an Invalid error for bad arguments or a failing
// template. Template errors have a line and column but no values.
func Preview(
	r state.Reader,
	orgID, hostID, appName, machinePart, text string,
	options freemarker.Options,
	see resolve.See,
	boot Boot,
) ([]byte, error) {
	host, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	owner := lookup.OwnerOf(host)
	if appName != "" {
		row, _, err := lookup.InstallationByName(r, orgID, hostID, appName)
		if err != nil {
			return nil, err
		}

		owner = lookup.OwnerOf(row)
	}

	if machinePart != "" {
		// The levels of these owners are named "platformcontext" and "distributioncontext".
		owners := resolve.MachineOwners(r, host)
		i := slices.IndexFunc(owners, func(o model.Owner) bool { return string(o.Level) == machinePart+"context" })
		if i < 0 || appName != "" {
			return nil, model.Errorf(model.Invalid,
				"context %q: specify platform or distribution, if the host has one, and no application", machinePart)
		}

		owner = owners[i]
	}

	out, err := renderPreview(r, host, owner, text, options, see, boot)
	var templateErr *freemarker.Error
	if errors.As(err, &templateErr) {
		return nil, model.Errorf(model.Invalid, "%v", templateErr).AtLine(templateErr.Line)
	}

	return []byte(out), err
}

// renderPreview parses and renders the template text with the settings of owner. If owner is the host, and the template
// mentions variables that only a platform or distribution has, the settings of the host's platform or distribution are
// used instead.
func renderPreview(
	r state.Reader,
	host *model.HostRow,
	owner model.Owner,
	text string,
	options freemarker.Options,
	see resolve.See,
	boot Boot,
) (string, error) {
	p := parse(newBudget(r, host.OrgID), "template", text, options)
	if p.err != nil {
		return "", p.err
	}

	if owner.Level == model.LevelHost {
		owner = previewOwner(r, host, p.uses)
	}

	renderer, err := rendererFor(r, host, owner, see, boot)
	if err != nil {
		return "", err
	}

	out, _, err := renderer.render(p.template)
	return out, err
}

// previewOwner guesses whose template is being previewed from the variables that it uses. It returns the host's
// platform or distribution context if the template mentions their variables, and otherwise the host.
func previewOwner(r state.Reader, host *model.HostRow, uses freemarker.Uses) model.Owner {
	names := func(all ...string) bool {
		return slices.ContainsFunc(all, func(name string) bool {
			_, ok := uses.Names[name]
			return ok
		})
	}

	owners := resolve.MachineOwners(r, host)
	switch {
	case len(owners) == 0:
	case names("_mode", "_path", "_libvirt_uuid", "_kernel", "_mac", "vm_capacity", distributionVariable):
		return owners[0]
	case names("_urls", "_agent", "_report_url", "_applications", "_org", "_config", "_setup_url"):
		return owners[len(owners)-1]
	}

	return lookup.OwnerOf(host)
}

package site

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// OverriddenIn returns the hosts of an environment on which a setting that no site owns takes precedence over a site's
// setting. org.State must be that environment's version of the desired state.
func (org Organization) OverriddenIn(envID string) []model.PlanGroup {
	return org.asOneSite().overridden(org.State, lookup.SettingOwnerIDs(org.State, org.Row.ID), envID)
}

// asOneSite returns an empty comparison that owns what all sites own, because a promotion delivers all their changes.
func (org Organization) asOneSite() *Comparison {
	c := &Comparison{org: org}
	for _, row := range state.List[model.SiteRow](org.State, model.ObjectsOf(org.Row.ID)) {
		c.record.Objects = append(c.record.Objects, row.Objects...)
	}

	c.recorded = newSet(c.record.Objects)
	return c
}

// overridden returns the hosts on which a setting that no site owns takes precedence over one of the site's settings
// in the objects with ownerIDs. It reads only the hosts that inherit such a setting. envID is "" for all environments.
func (c *Comparison) overridden(r state.Reader, ownerIDs []string, envID string) (groups []model.PlanGroup) {
	declared, manual := c.competingSettings(r, ownerIDs)
	hostIDs := set{}
	for _, rows := range manual {
		maps.Copy(hostIDs, newSet(hostsOfOwner(r, rows[0].Owner)))
	}

	byReason := map[string][]string{}
	for id := range hostIDs {
		host, ok := state.Get[model.HostRow](r, id)
		if !ok || (envID != "" && host.EnvID() != envID) || !c.org.Grants.At(host.EnvID(), id).Has(model.PermView) {
			continue
		}

		for _, reason := range overrideReasons(r, host, declared, manual) {
			byReason[reason] = append(byReason[reason], lookup.HostPath(r, host))
		}
	}

	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		groups = append(groups, model.PlanGroup{Reason: reason, Hosts: slices.Sorted(slices.Values(byReason[reason]))})
	}

	return groups
}

// settingsByOwner has settings by the IDs of their owners.
type settingsByOwner map[string][]*model.SettingRow

// competingSettings returns the site's settings, and the settings with the same keys that no site owns.
func (c *Comparison) competingSettings(r state.Reader, ownerIDs []string) (declared, manual settingsByOwner) {
	owned := newSet(slices.Concat(c.record.Objects, c.next.Gained, slices.Collect(maps.Keys(c.unclaimed))))
	keys := set{}
	declared = settingsByOwner{}
	for _, id := range ownerIDs {
		for _, row := range lookup.SettingRows(r, id) {
			if owned[row.ID] && c.mayName(r, row) {
				declared[id] = append(declared[id], row)
				keys[row.BaseKey()] = true
			}
		}
	}

	manual = settingsByOwner{}
	for _, id := range lookup.SettingOwnerIDs(r, c.org.Row.ID) {
		for _, row := range lookup.SettingRows(r, id) {
			isManual := !owned[row.ID] && !c.foreign[row.ID]
			if isManual && keys[row.BaseKey()] && c.mayName(r, row) {
				manual[id] = append(manual[id], row)
			}
		}
	}

	return declared, manual
}

// hostsOfOwner returns the IDs of the hosts on which an owner's settings can take precedence over others.
func hostsOfOwner(r state.Reader, owner model.Owner) []string {
	row, _ := state.GetRow(r, string(owner.Level), owner.ID)
	switch row := row.(type) {
	case *model.InstallationRow:
		return []string{row.HostID}
	case *model.HostRow:
		return []string{row.ID}
	case *model.HostgroupRow:
		return row.Hosts
	case *model.RoleRow:
		return state.Keys[model.MembershipRow](r, model.MembersOf(row.ID))
	case *model.EnvironmentRow:
		return state.Keys[model.HostRow](r, model.ObjectsOf(row.ID))
	}

	return nil
}

// overrideReasons describes the manual settings that a host uses in place of the site's.
func overrideReasons(r state.Reader, host *model.HostRow, declared, manual settingsByOwner) (reasons []string) {
	inherited := resolve.ChainOf(r, lookup.OwnerOf(host)).Owners
	for _, installed := range lookup.Installations(r, host.OrgID, host.ID) {
		owners := append([]model.Owner{lookup.OwnerOf(installed)}, inherited...)
		application := lookup.ApplicationName(r, installed.AppID)
		ours := declared.nearest(r, owners, application)
		for key, theirs := range manual.nearest(r, owners, application) {
			own, ok := ours[key]
			switch {
			case !ok:
			case own.row.Add || theirs.row.Add:
				stack := resolve.ChainOf(r, lookup.OwnerOf(installed)).Stack(r, key)
				reasons = append(reasons, additionReasons(r, stack, declared, manual)...)
			case theirs.distance < own.distance:
				reasons = append(reasons, overrideReason(r, theirs.row, own.row))
			}
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(reasons)))
}

func overrideReason(r state.Reader, manual, declared *model.SettingRow) string {
	return fmt.Sprintf("%s is set to %s on %s, which overrides the site's %s",
		manual.BaseKey(), shownValue(r, manual, declared), ownerText(r, manual.Owner), shownValue(r, declared, manual))
}

// additionReasons is like overrideReasons for a key with additions, where more than the nearest setting applies.
func additionReasons(r state.Reader, stack resolve.Stack, declared, manual settingsByOwner) (reasons []string) {
	replaced := slicesx.Filter(stack.Replaced, declared.has)
	for _, row := range slicesx.Filter(stack.Applied, manual.has) {
		if row.Add {
			reasons = append(reasons, fmt.Sprintf("%s has the addition %s on %s, which is not in the site",
				row.BaseKey(), shownValue(r, row, row), ownerText(r, row.Owner)))
		} else if len(replaced) > 0 {
			reasons = append(reasons, overrideReason(r, row, replaced[len(replaced)-1]))
		}
	}

	return reasons
}

func (all settingsByOwner) has(row *model.SettingRow) bool {
	return slices.ContainsFunc(all[row.Owner.ID], func(other *model.SettingRow) bool { return other.Name == row.Name })
}

// candidate is a setting that an installation inherits. The candidate with the smallest distance takes precedence.
type candidate struct {
	row      *model.SettingRow
	distance int
}

// nearest returns the first candidate for each key of an application. owners starts with its installation.
func (all settingsByOwner) nearest(r state.Reader, owners []model.Owner, application string) map[string]candidate {
	found := map[string]candidate{}
	level := 0
	var previous *model.RoleRow
	for _, owner := range owners {
		// Roles with the same priority are on one level, where a setting for one application takes precedence.
		role, _ := state.Get[model.RoleRow](r, owner.ID)
		if role == nil || previous == nil || role.Priority != previous.Priority {
			level++
		}

		previous = role
		for _, row := range all[owner.ID] {
			distance := 2 * level
			if row.Name == model.QualifiedKey(application, row.BaseKey()) {
				distance--
			} else if row.IsForOneApplication() {
				continue
			}

			if other, ok := found[row.BaseKey()]; !ok || distance < other.distance {
				found[row.BaseKey()] = candidate{row, distance}
			}
		}
	}

	return found
}

// shownValue returns a setting's value for a message. It is also masked if the other setting is secret, because both
// may have the same value.
func shownValue(r state.Reader, row, other *model.SettingRow) string {
	if isSecretRow(r, row) || isSecretRow(r, other) {
		return archive.Mask
	}

	return fmt.Sprintf("%.80s", cmp.Or(row.Link, row.Property, row.Hosts, string(row.Value)))
}

// ownerText names the owner of a setting in a message about a host.
func ownerText(r state.Reader, owner model.Owner) string {
	switch name := path.Base(lookup.OwnerPath(r, owner)); owner.Level {
	case model.LevelHost:
		return "this host"
	case model.LevelContext:
		return "this host for application " + name
	default:
		return string(owner.Level) + " " + name
	}
}

package fleet

import (
	"net/url"
	"reflect"
	"slices"
	"strings"
	"unique"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Host is a host with its summary. All readers share it: do not change it.
type Host struct {
	*record
	class    unique.Handle[class]
	sortName string // name and environment

	Summary model.HostSummary

	names   *names
	awaited document.Awaited
}

// A class holds the properties that facets count. Many hosts have the same class, so facets count classes instead of
// hosts.
type class struct {
	names     *names
	status    model.HostStatus
	os, agent string

	updates, reboot string
}

// names are the names of the objects in a profile.
type names struct {
	environment, platform, distribution string
	applications, hostgroups, roles     []string // sorted
	hostsPath                           string
	owners                              []model.Owner // the objects that hosts inherit settings from, nearest first
}

// summarizer completes records with what hosts have in common.
type summarizer struct {
	names    func(profile) *names
	deferred []deferred
}

// newSummarizer returns a summarizer that reads from shared. It reuses the names in known as long as they are up to
// date, so that hosts with equal names have the same pointer.
func newSummarizer(shared state.Reader, orgID string, known map[profile]*names) *summarizer {
	return &summarizer{
		names: memoize(func(p profile) *names {
			if n := readNames(shared, orgID, p); !reflect.DeepEqual(n, known[p]) {
				known[p] = n
			}

			return known[p]
		}),
		deferred: readDeferred(shared, orgID),
	}
}

// summarize builds a Host from its record (the cached data of its own rows) by adding the names of shared objects and
// the effect of deferred plans (edits whose changes have yet to be computed for the host).
// It returns nil if the host's environment is being deleted. old is an earlier result for the same record, or nil. If
// nothing differs, summarize returns old itself, because the Reporter recognizes unchanged hosts by their pointer.
func (s *summarizer) summarize(rec *record, old *Host) *Host {
	sharedNames := s.names(rec.profile)
	if sharedNames == nil {
		return nil
	}

	awaits := awaited(rec, s.deferred)
	if old != nil && old.awaited == awaits && old.names == sharedNames {
		return old
	}

	h := &Host{record: rec, Summary: rec.base, names: sharedNames, awaited: awaits}
	h.addAwaited()
	h.Summary.Environment = sharedNames.environment
	h.Summary.Applications = sharedNames.applications
	h.Summary.Roles = sharedNames.roles
	h.Summary.Platform = sharedNames.platform
	h.Summary.Distribution = sharedNames.distribution

	// Hosts with equal values share one class, so that lists can count them together.
	h.class = unique.Make(class{sharedNames, h.Summary.Status, h.Summary.OS, h.Summary.Agent, h.updatesWord(), h.reboot})
	h.sortName = h.Summary.Name + "\x00" + sharedNames.environment
	h.Summary.Path = sharedNames.hostsPath + url.PathEscape(h.Summary.Name)
	return h
}

// SummaryFor returns the host's summary with the details of its failure or progress that a caller may see. With a nil
// see, it returns what every reader may see.
func (h *Host) SummaryFor(see resolve.See) model.HostSummary {
	summary := h.Summary
	if summary.Reason == runningReason && see != nil && see.Secrets(h.stepSecrets) {
		summary.Reason = h.step
	}

	if summary.Failure != nil && see != nil {
		summary.Failure = h.failure.For(see.Secrets)
	}

	return summary
}

// applicationName returns the name of an application that a host has, even if only the host's view still contains it.
func applicationName(r state.Reader, orgID, id string) string {
	if name := lookup.ApplicationName(r, id); name != "" {
		return name
	}

	for _, version := range revision.Versions(r, orgID) {
		if name := lookup.ApplicationName(version, id); name != "" {
			return name
		}
	}

	return ""
}

// readNames looks up the names of the objects in a profile, which holds the IDs of the shared objects that a host
// refers to. It also lists the owners that such hosts inherit settings from, in order of precedence: host groups,
// roles, the environment, and the organization. It returns nil if the environment is being deleted.
func readNames(r state.Reader, orgID string, p profile) *names {
	env, err := lookup.EnvironmentByID(r, orgID, p.environment)
	if err != nil {
		return nil
	}

	n := &names{environment: env.Name, hostsPath: lookup.URLPath(env, r) + "/hosts/", applications: []string{}}
	if platform, ok := state.Get[model.PlatformRow](r, p.platform); ok {
		n.platform = platform.Name
	}

	if distribution, ok := state.Get[model.DistributionRow](r, p.distribution); ok {
		n.distribution = distribution.Name
	}

	for id := range strings.FieldsSeq(p.applications) {
		n.applications = append(n.applications, applicationName(r, orgID, id))
	}

	slices.Sort(n.applications)
	var groups []*model.HostgroupRow
	for id := range strings.FieldsSeq(p.hostgroups) {
		if group, ok := state.Get[model.HostgroupRow](r, id); ok {
			groups = append(groups, group)
		}
	}

	for _, group := range lookup.SortedByName(groups, func(g *model.HostgroupRow) string { return g.Name }) {
		n.hostgroups = append(n.hostgroups, group.Name)
		n.owners = append(n.owners, lookup.OwnerOf(group))
	}

	for _, role := range lookup.Roles(r, strings.Fields(p.roles)) {
		n.roles = append(n.roles, role.Name)
		n.owners = append(n.owners, lookup.OwnerOf(role))
	}

	n.owners = append(n.owners, lookup.OwnerOf(env), lookup.OwnerOfOrganizationID(orgID))
	return n
}

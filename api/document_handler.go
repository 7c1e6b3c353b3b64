package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/resourcetype/version"
)

// Limits of one response about the inventory.
const (
	maxValueBytes    = 16 << 20
	maxInventoryRows = 100_000
)

// hiddenError replaces the error of a plugin for callers who may not see its output.
const hiddenError = "the command failed; only those who may see the host's secrets see why"

func documentEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.inventory.documents.list":          reading(model.PermView, marksSecrets, listHostDocuments),
		"host.inventory.documents.show":          reading(model.PermView, marksSecrets, showDocument),
		"host.inventory.documents.versions.list": reading(model.PermView, marksSecrets, listDocumentVersions),
		"host.inventory.documents.diff.show":     reading(model.PermView, marksSecrets, diffDocuments),
		"host.inventory.documents.delete": acting(model.PermOperate, noSecrets,
			func(c *call, tx *state.Tx, at scope) (any, error) {
				return nil, inventory.Delete(tx, at.host, c.params["command"])
			}),
		"inventory.documents.list": reading(model.PermVisit, marksSecrets, listDocuments),
		"inventory.packages.list":  reading(model.PermVisit, marksSecrets, listPackages),
	}
}

// canSeeOutput reports whether the caller may see what a command printed on a host.
func canSeeOutput(c *call, at scope, h *model.HostRow, command string) bool {
	return inventory.Native(command) || canSeePluginOutput(c, at, h.EnvID(), h.ID)
}

// canSeePluginOutput reports whether the caller may see the output of a host's inventory plugins. A plugin can print
// anything on the machine, so this needs the same permission as reading its files.
func canSeePluginOutput(c *call, at scope, envID, hostID string) bool {
	return !c.maskSecrets && at.mayExecute(envID, hostID)
}

// noteOutputShown marks the response as showing secrets if command is a plugin, so that the read is audited.
func noteOutputShown(c *call, command string) {
	c.showsSecret = c.showsSecret || !inventory.Native(command)
}

func nameOfHost(r state.Reader, h *model.HostRow) spec.HostName {
	return spec.HostName{Host: h.Name, Environment: lookup.EnvironmentName(r, h.EnvID())}
}

// describeDocument returns the metadata of one version of a host's inventory document, without its value. For the
// latest version it includes the result of the command's most recent run. If the caller may not see the output, the
// document is marked as hidden.
//
// An inventory document is the stored output of one command that reports facts about a machine.
func describeDocument(
	c *call, r state.Reader, at scope, h *model.HostRow, command string, v model.DocumentVersion,
) spec.Document {
	out := spec.Document{
		HostName:   nameOfHost(r, h),
		Command:    command,
		Version:    v.Version,
		Format:     v.Format,
		Changed:    v.At,
		DurationMS: v.DurationMS,
		ExitStatus: v.ExitStatus,
		Size:       v.Size,
		Digest:     v.Digest,
		Hidden:     !canSeeOutput(c, at, h, command),
	}

	// A run whose output is unchanged creates no version, so the latest run can be newer than the latest version.
	if d, _ := inventory.Get(r, h.ID, command); d != nil && d.Latest.Version == v.Version {
		out.Checked = d.Checked.At
		out.DurationMS = d.Checked.DurationMS
		out.ExitStatus = d.Checked.ExitStatus
		out.Error = commandError(c, command, d.Error, out.Hidden)
	}

	// A digest would let the caller test guesses at the content.
	if out.Hidden {
		out.Digest = ""
	}

	return out
}

// commandError returns what the caller sees of a command's error, which may quote its output.
func commandError(c *call, command, text string, hidden bool) string {
	if text == "" {
		return ""
	}

	if hidden {
		return hiddenError
	}

	noteOutputShown(c, command)
	return text
}

// readableDocument returns the metadata of a version whose value the caller is about to see. when selects the version
// as in inventory.FindVersion. It returns Forbidden if the caller may not see the output.
func readableDocument(c *call, r state.Reader, at scope, h *model.HostRow, when string) (spec.Document, error) {
	command := c.params["command"]
	v, err := inventory.FindVersion(r, h, command, when)
	if err != nil {
		return spec.Document{}, err
	}

	out := describeDocument(c, r, at, h, command, v)
	if out.Hidden {
		return out, model.Errorf(model.Forbidden, "the output of %s may contain secrets of host %q that you may not see: "+
			"ask a member of the organization's group users", command, h.Name)
	}

	noteOutputShown(c, command)
	return out, nil
}

// valueAt returns the JSON value at a path in an inventory document. It returns a list if the path matches several
// values, and nil if it matches none. The paths "" and "." mean the whole document.
func valueAt(r state.Reader, h *model.HostRow, d spec.Document, path string) (json.RawMessage, error) {
	path = strings.TrimPrefix(path, ".")
	if path == "" {
		return inventory.Content(r, h.ID, d.Command, d.Version)
	}

	if d.Command == model.DocumentFacts {
		path, _ = inventory.FactName(path)

		// The uptime is computed when it is read, so it does not come from the stored document.
		if seconds, ok := inventory.Fact(r, h.ID, path); ok && path == "uptime" {
			n, _ := strconv.Atoi(seconds) // Fact formats it, so it is a number
			return json.Marshal(n)
		}
	}

	// Decoding a large document is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, h.OrgID)
	content, err := inventory.Content(r, h.ID, d.Command, d.Version)
	if err != nil {
		return nil, err
	}

	switch found := inventory.AtPath(inventory.Decode(content), path); len(found) {
	case 0:
		return nil, nil
	case 1:
		return json.Marshal(found[0])
	default:
		return json.Marshal(found)
	}
}

func listHostDocuments(c *call, r state.Reader, at scope) (any, error) {
	var items []spec.Document
	for _, d := range state.List[model.DocumentRow](r, model.ObjectsOf(at.host.ID)) {
		items = append(items, describeDocument(c, r, at, at.host, d.Command, d.Latest))
	}

	return list(items), nil
}

func showDocument(c *call, r state.Reader, at scope) (any, error) {
	if c.query.Get("version") != "" && c.query.Get("at") != "" {
		return nil, model.Errorf(model.Invalid, "version, at: specify only one of them")
	}

	out, err := readableDocument(c, r, at, at.host, cmp.Or(c.query.Get("version"), c.query.Get("at")))
	if err != nil {
		return nil, err
	}

	out.Value, err = valueAt(r, at.host, out, c.query.Get("path"))
	if err != nil {
		return nil, err
	}

	if out.Value == nil {
		return nil, model.Errorf(model.NotFound, "document %q of host %q has nothing at %.100q",
			out.Command, out.Host, c.query.Get("path"))
	}

	return out, nil
}

func listDocumentVersions(c *call, r state.Reader, at scope) (any, error) {
	command := c.params["command"]
	if _, err := inventory.FindVersion(r, at.host, command, ""); err != nil {
		return nil, err
	}

	var items []spec.Document
	for v := range inventory.Versions(r, at.host.ID, command) {
		items = append(items, describeDocument(c, r, at, at.host, command, v))
	}

	return list(items), nil
}

// diffDocuments compares two versions of an inventory document, which is the stored output of a command on a host. If
// the query parameter "other" names a second host, it compares the documents of the two hosts. The parameters "from"
// and "to" select the versions. For a single host, "from" defaults to the version that precedes "to".
func diffDocuments(c *call, r state.Reader, at scope) (any, error) {
	other, err := otherHost(r, at, c.query.Get("other"))
	if err != nil {
		return nil, err
	}

	out := spec.DocumentDiff{Differences: []spec.DocumentDifference{}}
	if out.To, err = readableDocument(c, r, at, other, c.query.Get("to")); err != nil {
		return nil, err
	}

	from := c.query.Get("from")
	if from == "" && c.query.Get("other") == "" {
		from = strconv.Itoa(max(out.To.Version-1, 1))
	}

	// If "from" is a time before the document existed, compare with its first version.
	out.From, err = readableDocument(c, r, at, at.host, inventory.NotBeforeFirst(r, at.host.ID, out.To.Command, from))
	if err != nil {
		return nil, err
	}

	// Comparing large documents is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	before, err := inventory.Content(r, at.host.ID, out.From.Command, out.From.Version)
	if err != nil {
		return nil, err
	}

	after, err := inventory.Content(r, other.ID, out.To.Command, out.To.Version)
	if err != nil {
		return nil, err
	}

	differences, more := inventory.Diff(inventory.Decode(before), inventory.Decode(after))
	for _, d := range differences {
		out.Differences = append(out.Differences, spec.DocumentDifference(d))
	}

	out.More = more
	return out, nil
}

// otherHost returns the host that HOST or ENVIRONMENT/HOST names, or the one in the path for "".
func otherHost(r state.Reader, at scope, name string) (*model.HostRow, error) {
	if name == "" {
		return at.host, nil
	}

	envName, hostName, qualified := strings.Cut(name, "/")
	if !qualified {
		envName = at.env.Name
		hostName = name
	}

	if env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, envName); err == nil {
		if h, err := lookup.HostByName(r, at.org.ID, env.ID, hostName); err == nil &&
			at.grants.At(env.ID, h.ID).Has(model.PermView) {
			return h, nil
		}
	}

	// Not NotFound: a request could wait for that to change, and the time of the response would reveal hidden hosts.
	return nil, model.Errorf(model.Invalid, "other: there is no host %.100q in environment %.100q", hostName, envName)
}

// listDocuments lists the inventory documents of the hosts that the selector q matches. A document is the stored output
// of one command on one host. The query can restrict the list to one command, choose the versions at an earlier time
// (at), and ask for the value at a path within each document.
func listDocuments(c *call, r state.Reader, at scope) (any, error) {
	selected, err := c.selectHosts(r, at, c.query.Get("q"))
	if err != nil {
		return nil, err
	}

	// This may read thousands of documents, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	command := c.query.Get("command")
	var items []spec.Document
	valueBytes := 0
	for _, h := range selected.Hosts {
		for _, row := range state.List[model.DocumentRow](r, model.ObjectsOf(h.Row.ID)) {
			if command != "" && row.Command != command {
				continue
			}

			item, ok, err := documentListItem(c, r, at, h.Row, row)
			if err != nil {
				return nil, err
			}

			if ok {
				items = append(items, item)
				valueBytes += len(item.Value)
			}
		}

		if err := checkListSize(c, len(items), valueBytes); err != nil {
			return nil, err
		}
	}

	return list(items), nil
}

// documentListItem returns one document for listDocuments. It returns false if the document had no version at the
// requested time, or has no value at the requested path. A document that the caller may not see is always listed,
// without a value.
func documentListItem(
	c *call, r state.Reader, at scope, h *model.HostRow, row *model.DocumentRow,
) (item spec.Document, ok bool, err error) {
	version := row.Latest
	if when := c.query.Get("at"); when != "" {
		version, err = inventory.FindVersion(r, h, row.Command, when)
		if model.CodeOf(err) == model.NotFound {
			return item, false, nil
		}

		if err != nil {
			return item, false, err
		}
	}

	item = describeDocument(c, r, at, h, row.Command, version)
	valuePath := c.query.Get("path")
	if valuePath == "" || item.Hidden {
		return item, true, nil
	}

	// A plugin's output may contain secrets, so showing its value must be audited.
	noteOutputShown(c, row.Command)
	if item.Value, err = valueAt(r, h, item, valuePath); err != nil {
		return item, false, fmt.Errorf("read document %s: %w", row.Key(), err)
	}

	return item, item.Value != nil, nil
}

// checkListSize returns an error if a list has grown too large, or if its request has ended.
func checkListSize(c *call, rows, valueBytes int) error {
	if rows > maxInventoryRows || valueBytes > maxValueBytes {
		return model.Errorf(model.Invalid,
			"the response would have more than %d rows or %d MiB of values: select fewer hosts, or ask for less of each",
			maxInventoryRows, maxValueBytes>>20)
	}

	return c.req.Context().Err()
}

// packagesOf returns a host's packages whose names match a pattern. With updates=true or security=true in the query, it
// returns only packages that have such an update, or are partly installed. The latter may be an unfinished security
// update.
func packagesOf(c *call, r state.Reader, hostID, pattern string) (found []patch.Update) {
	security := c.query.Get("security") == "true"
	if security || c.query.Get("updates") == "true" {
		return slices.DeleteFunc(inventory.UpdatesAt(r, hostID, r.Now()).Packages, func(p patch.Update) bool {
			state.StopIfDone(c.req.Context())
			matches, _ := path.Match(pattern, p.Name) // the caller has checked the pattern
			return !matches || (security && !p.Security && !p.Unfinished)
		})
	}

	for name, installed := range inventory.PackagesOf(r, hostID).Matching(c.req.Context(), pattern).All() {
		found = append(found, patch.Update{Name: name, Installed: installed})
	}

	return found
}

// listPackages lists the packages that match a name pattern on each selected host, with their versions and dates. The
// query can restrict the list to packages that have updates, or to versions older than a given one.
func listPackages(c *call, r state.Reader, at scope) (any, error) {
	pattern := cmp.Or(c.query.Get("name"), "*")
	olderThan := c.query.Get("older_than")

	// Matching against an empty string only validates the pattern.
	if _, err := path.Match(pattern, ""); err != nil || len(pattern) > 200 {
		return nil, model.Errorf(model.Invalid, "name: specify the name of a package, or a pattern like libssl*")
	}

	selected, err := c.selectHosts(r, at, c.query.Get("q"))
	if err != nil {
		return nil, err
	}

	// This may read the packages of thousands of hosts, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	var items []spec.InstalledPackage
	for _, h := range selected.Hosts {
		state.Admit(r, at.org.ID)
		matching := packagesOf(c, r, h.Row.ID, pattern)
		if len(matching) == 0 {
			continue
		}

		// A package without dates of its own uses the time of the host's first report.
		firstReport, dates := inventory.DatesOfPackages(r, h.Row.ID)

		// The rules for comparing versions depend on the operating system's family.
		family, _ := inventory.Fact(r, h.Row.ID, "osFamily")
		for _, pkg := range matching {
			if olderThan == "" || version.Installed(family, pkg.Installed, olderThan) < 0 {
				items = append(items, spec.InstalledPackage{
					HostName:    nameOfHost(r, h.Row),
					Package:     pkg.Name,
					Version:     pkg.Installed,
					Offered:     pkg.Offered,
					Security:    pkg.Security,
					Held:        pkg.Held,
					Successor:   pkg.Successor,
					Unfinished:  pkg.Unfinished,
					Since:       cmp.Or(dates[pkg.Name].Changed, firstReport),
					Installed:   cmp.Or(dates[pkg.Name].Installed, firstReport),
					FirstReport: firstReport,
				})
			}
		}

		// The 0 is the size of document values, which this list does not have.
		if err := checkListSize(c, len(items), 0); err != nil {
			return nil, err
		}
	}

	return list(items), nil
}

package agents

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// driftRow returns a row with the key of a drift record. If the agent's application was renamed, it is found by the
// resource that it declares.
func driftRow(latest state.Reader, h *model.HostRow, o model.Origin) *model.DriftRow {
	r := revision.ViewOf(latest, h.ID)
	row := &model.DriftRow{OrgID: h.OrgID, HostID: h.ID, Application: o.Application, Type: o.Type, Name: o.Name}
	if installation, _, err := lookup.InstallationByName(r, h.OrgID, h.ID, o.Application); err == nil {
		row.AppID = installation.AppID
		return row
	}

	for _, installation := range plan.InstallationsByPosition(r, h.ID) {
		a, ok := plan.ApplicationOn(r, installation)
		if !ok {
			continue
		}

		if a.Document.Resource(o.Type, o.Name) != nil {
			row.AppID = a.ID
			break
		}
	}

	return row
}

// PutDrift writes a drift record of a host and keeps the time of its first report. expected and observed are JSON
// objects. It does nothing if the host or its machine was deleted, or if no application on the host declares the
// resource any more.
func PutDrift(tx *state.Tx, hostID string, o model.Origin, expected, observed json.RawMessage) error {
	seen := Observation{Origin: o, Expected: expected, Observed: observed}
	return putDrift(tx, hostID, seen, &model.AlertMark{}, DriftLimits{Errors: math.MaxInt, Bytes: math.MaxInt})
}

// DriftLimits bound the drifted resources of a host, since an agent may invent them.
type DriftLimits struct {
	Errors int
	Bytes  int // total size of their expected and observed states
}

// putDrift creates or updates the drift record for the resource in o, and sends notifications about new drift. The
// parameter by identifies the alert that reported it.
//
// It does nothing if the host or its machine is gone, or if the resource belongs to none of the host's applications. If
// the host already has limits.Errors records, a new one is only noted in the host's set of unlisted drift, without
// details.
func putDrift(tx *state.Tx, hostID string, o Observation, by *model.AlertMark, limits DriftLimits) error {
	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil
	}

	if _, ok := state.Get[model.MachineRow](tx, hostID); !ok {
		return nil
	}

	row := driftRow(tx, h, o.Origin)
	if row.AppID == "" {
		return nil
	}

	fillDriftRow(tx, row, o, by)

	// The resource may have moved to another application. Its waiver must follow it.
	if err := moveWaiver(tx, row); err != nil {
		return err
	}

	if isWaived(tx, row) {
		row.Sync = model.SyncWaived
	}

	old := lastReported(tx, row)
	if old != nil {
		if isSameReport(old, row) {
			return nil
		}

		// This updates known drift, so keep when it began. An adoption (copying the machine's values into the desired state)
		// stays valid only while those values are the same.
		row.Since = old.Since
		row.Adopted = old.Adopted && bytes.Equal(old.Observed, row.Observed)
		keepCause(row, old)
	} else if full, err := driftIsFull(tx, hostID, limits.Errors); err != nil {
		return err
	} else if full {
		return setUnlisted(tx, hostID, row.Resource, true)
	}

	if old == nil || old.Sync != row.Sync {
		if err := notify.Drift(tx, o.Origin, row); err != nil {
			return err
		}
	}

	// Add the agent's failed attempts to correct the drift itself.
	if err := addCorrection(tx, o, row, old); err != nil {
		return err
	}

	omitLargeStates(tx, row, limits.Bytes)
	return state.Put(tx, row)
}

// fillDriftRow copies an agent's observation into a row that has only its key, and composes the message for users.
// Errors from the machine are masked or hidden first, because the message ends up in logs and notifications.
func fillDriftRow(tx *state.Tx, row *model.DriftRow, o Observation, by *model.AlertMark) {
	row.Expected = compactObject(o.Expected)
	row.Observed = compactObject(o.Observed)
	row.Since = tx.Now()
	row.Sequence = by.Sequence
	row.Resource = by.Resource
	row.Cause = o.Cause
	if o.Resource == "" {
		o.Resource = declaredKey(tx, row)
	}

	if row.Type == model.TypeFiles || row.Type == model.TypeDirectories {
		row.Path = declaredKey(tx, row)
	}

	if o.Correction.Hindered() {
		masked := plan.MaskTexts(tx.Untracked(), row.HostID, Truncate(o.Correction.Error, plan.MaxMasked))[0]
		row.Correction = o.Correction
		row.Correction.Error = CleanCause(masked)
	}

	hideOutput(tx, row)
	row.Sync, row.Message = plan.DescribeDrift(row, o.Resource)
}

// isSameReport reports whether two drift records come from the same alert and show the same drift.
func isSameReport(a, b *model.DriftRow) bool {
	return a.Key() == b.Key() && a.Sequence == b.Sequence &&
		bytes.Equal(a.Expected, b.Expected) && bytes.Equal(a.Observed, b.Observed)
}

// declaredKey returns the path or name on the machine of the resource of a drift record.
func declaredKey(latest state.Reader, c *model.DriftRow) string {
	r := revision.ViewOf(latest, c.HostID)
	installation, ok := state.Find[model.InstallationRow](r, model.InstallationOf(c.HostID, c.AppID))
	if !ok {
		return c.Name
	}

	if a, ok := plan.ApplicationOn(r, installation); ok {
		if res := a.Document.Resource(c.Type, c.Name); res != nil {
			return res.Ref().Key
		}
	}

	return c.Name
}

// TitleOf names a host's resource in a message, with the path of a file or directory.
func TitleOf(r state.Reader, res *model.HostResource) string {
	path := ""
	if res.Type == model.TypeFiles || res.Type == model.TypeDirectories {
		path = declaredKey(r, &model.DriftRow{HostID: res.HostID, AppID: res.AppID, Type: res.Type, Name: res.Name})
	}

	return OriginOf(r, res).Title(path)
}

// driftIsFull reports whether a host has reached its limit of drifted resources. If there is room for exactly one more,
// it logs a warning for the host.
func driftIsFull(tx *state.Tx, hostID string, limit int) (bool, error) {
	n := len(state.Keys[model.DriftRow](tx, model.DriftOf(hostID)))
	if n != limit-1 {
		return n >= limit, nil
	}

	return false, notify.Host(tx, model.NotificationLogOf, "", hostID,
		fmt.Sprintf("%d resources have drifted; more are not recorded until some of these are resolved", limit))
}

// omitLargeStates replaces the expected and observed states in row with a short explanation if the states of all the
// host's drifted resources would exceed limit bytes.
func omitLargeStates(tx *state.Tx, row *model.DriftRow, limit int) {
	size := len(row.Expected) + len(row.Observed)
	for _, c := range state.List[model.DriftRow](tx, model.DriftOf(row.HostID)) {
		if c.Name != row.Name || c.Key() != row.Key() {
			size += len(c.Expected) + len(c.Observed)
		}
	}

	if size > limit {
		row.Expected = json.RawMessage(`{}`)
		row.Observed = model.ToJSON(map[string]string{
			"omitted": "the states of the drifted resources of this host are too large",
		})
	}
}

// deleteOldMarks makes room for a new alert mark, the record of the last alert about a resource. If the agent already
// has limit marks, the older half is deleted.
func deleteOldMarks(tx *state.Tx, mark *model.AlertMark, limit int) {
	if _, known := state.Get[model.AlertMark](tx, mark.Key()); known ||
		len(state.Keys[model.AlertMark](tx, model.AlertMarksOf(mark.AgentID))) < limit {
		return
	}

	marks := state.List[model.AlertMark](tx, model.AlertMarksOf(mark.AgentID))
	slices.SortFunc(marks, func(a, b *model.AlertMark) int { return a.At.Compare(b.At) })
	for _, m := range marks[:len(marks)/2] {
		state.Delete[model.AlertMark](tx, m.Key())
	}
}

// compactObject returns raw as a compact JSON object; anything else becomes an empty one (contract section 3.6). So
// does an object with duplicate names or invalid Unicode, which clients could not read.
func compactObject(raw json.RawMessage) json.RawMessage {
	var m map[string]json.RawMessage
	if err := json.Unmarshal(raw, &m); err != nil || m == nil || !jsontext.Value(raw).IsValid() {
		return json.RawMessage("{}")
	}

	return model.ToJSON(m)
}

// lastReported returns the existing drift record for the resource of row, or nil. If that record is stored under
// another key, it is deleted. That happens when a file is renamed or moves to another application, and no later report
// would clear the old record.
func lastReported(tx *state.Tx, row *model.DriftRow) (last *model.DriftRow) {
	for _, c := range state.List[model.DriftRow](tx, model.DriftOf(row.HostID)) {
		switch {
		case c.Name == row.Name && c.Key() == row.Key():
			last = c
		case c.Resource != "" && c.Resource == row.Resource:
			last = c
			state.Delete[model.DriftRow](tx, c.Key())
		}
	}

	return last
}

// ClearDrift deletes a drift record of a host, if there is one, and logs that.
func ClearDrift(tx *state.Tx, hostID string, o model.Origin) error {
	return clearDrift(tx, hostID, Observation{Origin: o}, &model.AlertMark{})
}

func clearDrift(tx *state.Tx, hostID string, o Observation, by *model.AlertMark) error {
	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil
	}

	row := driftRow(tx, h, o.Origin)
	row.Resource = by.Resource
	last := lastReported(tx, row)
	if last == nil {
		return nil
	}

	state.Delete[model.DriftRow](tx, row.Key())
	return reportCompliant(tx, hostID, o, last.Path)
}

// ListDrift lists the drifted resources of a host by application, type and name. A file's digest is masked if the file
// may contain secrets that the caller may not see, according to the parameter see. It returns a NotFound error if the
// host does not exist.
func ListDrift(r state.Reader, orgID, hostID string, see resolve.See) ([]model.Drift, error) {
	if _, err := lookup.ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, err
	}

	out := []model.Drift{}
	showSecrets := see.Secrets(resolve.HostSecrets(r, hostID))
	for _, c := range state.List[model.DriftRow](r, model.DriftOf(hostID)) {
		out = append(out, driftDoc(r, c, showSecrets))
	}

	slices.SortFunc(out, func(a, b model.Drift) int {
		return cmp.Or(cmp.Compare(a.Application, b.Application), cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
	})
	return out, nil
}

// driftDoc converts a drift record to its API document. showSecrets means that the caller may see all secrets of the
// host. Otherwise the output of programs stays hidden and content digests are masked, because a short secret can be
// guessed from its digest.
func driftDoc(r state.Reader, c *model.DriftRow, showSecrets bool) model.Drift {
	if showSecrets {
		c = WithOutput(c)
	}

	doc := model.Drift{
		Application: c.Application,
		Type:        model.ResourceType(c.Type),
		Name:        c.Name,
		Since:       model.FormatTime(c.Since),
		Sync:        c.Sync,
		Message:     c.Message,
		Differences: plan.Differences(c),
		Cause:       c.Cause,
		Correction:  c.Correction,
	}

	doc.ExpectedState, doc.CurrentState = plan.DriftStates(r, c)
	if !showSecrets {
		doc.ExpectedState = maskDigest(doc.ExpectedState)
		doc.CurrentState = maskDigest(doc.CurrentState)
	}

	// Prefer the application's current name to the one that was stored with the report.
	if c.AppID != "" {
		doc.Application = cmp.Or(lookup.ApplicationName(r, c.AppID), c.Application)
	}

	doc.Resource = model.Origin{Application: doc.Application, Type: c.Type, Name: c.Name}.ID()
	if w := waiverOf(r, c); w != nil {
		doc.Waiver = &w.Waiver
	}

	return doc
}

// maskDigest masks the digest of a file's content.
func maskDigest(raw json.RawMessage) json.RawMessage {
	var fields map[string]json.RawMessage
	if json.Unmarshal(raw, &fields) != nil || fields["content"] == nil {
		return raw
	}

	fields["content"] = json.RawMessage(lookup.Mask)
	return model.ToJSON(fields)
}

// driftAt finds a drift record by the parts of its API identifier, applications/appName/typ/name. It returns a NotFound
// error if the host or the drift record does not exist.
func driftAt(r state.Reader, orgID, hostID, appName, typ, name string) (*model.DriftRow, error) {
	if _, err := lookup.ByID[model.HostRow](r, orgID, hostID); err != nil {
		return nil, err
	}

	// This row only serves to compute the key. The key uses the application's ID if the application still exists.
	row := &model.DriftRow{HostID: hostID, Application: appName, Type: typ, Name: name}
	if a, err := lookup.ByName[model.ApplicationRow](r, orgID, appName); err == nil {
		row.AppID = a.ID
	}

	found, ok := state.Get[model.DriftRow](r, row.Key())
	if ok {
		return found, nil
	}

	// The API presents resource types that ComodIT lacks as files, so a "file" may be stored under another type.
	if typ == model.TypeFiles {
		for _, c := range state.List[model.DriftRow](r, model.DriftOf(hostID)) {
			row.Type = c.Type
			if c.Key() == row.Key() && model.ResourceType(c.Type) == model.ResourceType(typ) {
				return c, nil
			}
		}
	}

	return nil, model.Errorf(model.NotFound, "there is no drift of applications/%s/%s/%s", appName, typ, name)
}

// GetDrift returns one drift record like ListDrift; typ is the resource type, such as services. It returns a NotFound
// error if the host or the drift record does not exist.
func GetDrift(
	r state.Reader, orgID, hostID, appName, typ, name string, see resolve.See,
) (model.Drift, error) {
	c, err := driftAt(r, orgID, hostID, appName, typ, name)
	if err != nil {
		return model.Drift{}, err
	}

	return driftDoc(r, c, see.Secrets(resolve.HostSecrets(r, hostID))), nil
}

// DeleteDrift deletes one drift record. The agent reports it again when the drift changes. It can return a NotFound
// error or a Conflict error.
func DeleteDrift(tx *state.Tx, orgID, hostID, appName, typ, name string) error {
	c, err := driftAt(tx, orgID, hostID, appName, typ, name)
	if err != nil {
		return err
	}

	if c.Sync == model.SyncWaived {
		return model.Errorf(model.Conflict, "%s is waived, so its error stays: reapply or adopt it", name)
	}

	return Dismiss(tx, c)
}

// DeleteAllDrift deletes the drift records of a host, except those that are waived. It returns a NotFound error if the
// host does not exist.
func DeleteAllDrift(tx *state.Tx, orgID, hostID string) error {
	if _, err := lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return err
	}

	errs := slices.Clone(state.List[model.DriftRow](tx, model.DriftOf(hostID)))
	errs = slices.DeleteFunc(errs, func(c *model.DriftRow) bool { return c.Sync == model.SyncWaived })
	return Dismiss(tx, errs...)
}

package drift

import (
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of waivers.
const (
	maxPerHost = 100 // waivers per host
	maxReason  = 300 // bytes
	day        = 24 * time.Hour
	maxWaiver  = 3650 * day
)

// Find returns the drift of a host's resource, which is named by its id, TYPE/NAME, its name or its path. It can return
// a NotFound error, or an Invalid error if several resources match.
func Find(r state.Reader, h *model.HostRow, name string) (*model.DriftRow, error) {
	all := state.List[model.DriftRow](r, model.DriftOf(h.ID))
	c, err := find(r, all, name, func(c *model.DriftRow) model.HostResource { return agents.ResourceOf(r, c) })
	if c == nil && err == nil {
		err = model.Errorf(model.NotFound, "host %q has no drift of %.200q: see muster drift list", h.Name, name)
	}

	return c, err
}

// find returns the row whose resource matches name, or nil if none does. name can be the resource's full API
// identifier, TYPE/NAME, its name, or its ID on the machine. It returns an Invalid error if name is empty or matches
// several rows.
func find[T any](r state.Reader, rows []*T, name string, resourceOf func(*T) model.HostResource) (found *T, err error) {
	if name == "" {
		return nil, model.Errorf(model.Invalid, "resource is missing: name it as applications/APPLICATION/TYPE/NAME")
	}

	firstID := ""
	for _, row := range rows {
		res := resourceOf(row)
		id := agents.OriginOf(r, &res).ID()

		// The id of a resource that is part of a file starts with "PATH#", and the file's path alone also selects it.
		inPath := model.IsEntryType(res.Type) && name[0] == '/' && strings.HasPrefix(res.ID, name+"#")
		if !inPath && !slices.Contains([]string{id, res.Type + "/" + res.Name, res.Name, res.ID}, name) {
			continue
		}

		if found != nil {
			return nil, model.Errorf(model.Invalid, "%.200q names several resources: write %s or %s", name, firstID, id)
		}

		found = row
		firstID = id
	}

	return found, nil
}

// Waive accepts the drift (deviation from the desired state) of the resource a.Resource on host h until a deadline, and
// logs the decision. The waiver replaces an earlier one.
//
// It returns an Invalid error if the deadline or reason is missing or invalid, a NotFound error if the resource has no
// drift, and a Conflict error if the host has too many waivers.
func Waive(tx *state.Tx, h *model.HostRow, a model.HostAction) (*model.WaiverRow, error) {
	until, err := endOfWaiver(tx.Now(), a)
	if err != nil {
		return nil, err
	}

	if len(a.Reason) > maxReason {
		return nil, model.Errorf(model.Invalid, "reason has %d bytes: specify at most %d", len(a.Reason), maxReason)
	}

	reason := strings.TrimSpace(model.PlainText(a.Reason))
	if reason == "" {
		return nil, model.Errorf(model.Invalid, "reason is missing: say why this drift is acceptable")
	}

	drifted, err := Find(tx, h, a.Resource)
	if err != nil {
		return nil, err
	}

	waiver := &model.WaiverRow{
		HostResource: agents.ResourceOf(tx, drifted),
		Covers:       agents.Deviations(drifted),
		Waiver:       model.Waiver{Until: until.UTC(), Reason: reason, Any: a.Any, By: tx.Actor(), Since: tx.Now().UTC()},
	}

	// An existing waiver is simply overwritten below, so it does not count toward the limit.
	if !agents.HasWaiver(tx, drifted) && len(state.Keys[model.WaiverRow](tx, model.ObjectsOf(h.ID))) >= maxPerHost {
		return nil, model.Errorf(model.Conflict,
			"host %q has %d waivers, which is the limit: revoke some, or change its desired state", h.Name, maxPerHost)
	}

	// Rows that were read must not be modified, so mark a copy of the drift as waived.
	waived := *drifted
	waived.Sync = model.SyncWaived
	if err := state.Put(tx, waiver); err != nil {
		return nil, err
	}

	if err := state.Put(tx, &waived); err != nil {
		return nil, err
	}

	// The empty action means that this is only logged, and not sent to notification channels.
	return waiver, notify.Resource(tx, "", h.ID,
		agents.TitleOf(tx, &waiver.HostResource)+" is "+waiver.String())
}

// endOfWaiver returns when a waiver (a temporary acceptance of drift) expires. Exactly one of a.For, a duration, and
// a.Until, a date or time, must be set. A date means the end of that day in UTC. It returns an Invalid error unless the
// result is in the future and within maxWaiver.
func endOfWaiver(now time.Time, a model.HostAction) (time.Time, error) {
	if (a.Until == "") == (a.For == "") {
		return now, model.Errorf(model.Invalid,
			"a waiver needs one end: specify either until, a date like %s, or for, a duration like 7d",
			now.Add(7*day).Format(time.DateOnly))
	}

	if a.For != "" {
		length := model.ParseDuration(a.For)
		if length < time.Second || length > maxWaiver {
			return now, model.Errorf(model.Invalid, "for is %.40q: specify a duration from 1s to 3650d, like 12h or 7d", a.For)
		}

		return now.Add(length), nil
	}

	until, err := model.ParseTime("until", a.Until)
	if date, dateErr := time.Parse(time.DateOnly, a.Until); dateErr == nil {
		until = date.Add(day - time.Second)
		err = nil
	}

	example := now.Add(7 * day).UTC()
	if err != nil || !until.After(now) || until.Sub(now) > maxWaiver {
		return now, model.Errorf(model.Invalid,
			"until is %.40q: specify a date or a time in the next ten years, like %s or %s",
			a.Until, example.Format(time.DateOnly), example.Format(time.RFC3339))
	}

	return until, nil
}

// Revoke ends the waiver of a resource, which is named as for Find. It can return a NotFound error or an Invalid error.
func Revoke(tx *state.Tx, h *model.HostRow, name string) (*model.WaiverRow, error) {
	all := state.List[model.WaiverRow](tx, model.ObjectsOf(h.ID))
	w, err := find(tx, all, name, func(w *model.WaiverRow) model.HostResource { return w.HostResource })
	if err != nil {
		return nil, err
	}

	if w == nil {
		return nil, model.Errorf(model.NotFound, "host %q has no waiver for %.200q: see muster drift list --waived",
			h.Name, name)
	}

	return w, endWaiver(tx, w, "was revoked by "+tx.Actor())
}

// endWaiver deletes a waiver, and reports the drift that it covered.
func endWaiver(tx *state.Tx, w *model.WaiverRow, why string) error {
	c, err := agents.DeleteWaiver(tx, w, why)
	if err != nil || c == nil {
		return err
	}

	text := agents.OriginOf(tx, &w.HostResource).ID() + " has drifted, and its waiver " + why + ": " + c.Message
	return notify.Host(tx, nil, model.NoticeDrift, w.HostID, text)
}

// DescribeWaiver returns the document of a waiver.
func DescribeWaiver(r state.Reader, w *model.WaiverRow) model.HostWaiver {
	c := agents.DriftOf(r, &w.HostResource)
	return model.HostWaiver{
		Subject:  subjectOf(r, &w.HostResource, c),
		Waiver:   w.Waiver,
		Exceeded: c != nil && c.Sync != model.SyncWaived,
	}
}

func subjectOf(r state.Reader, res *model.HostResource, c *model.DriftRow) model.Subject {
	s := model.Subject{Resource: agents.OriginOf(r, res).ID()}
	if h, ok := state.Get[model.HostRow](r, res.HostID); ok {
		s.Host = h.Name
		s.Environment = lookup.EnvironmentName(r, h.EnvID())
	}

	if c != nil {
		s.Drift = c.Message
		s.Path = c.Path
	}

	return s
}

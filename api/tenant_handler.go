package api

import (
	"bytes"
	"encoding/csv"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// defaultUsageDays is the length in days of a usage period whose first day is not specified.
const defaultUsageDays = 31

// tenantEndpoints returns the endpoints with which cluster administrators suspend, resume and rescue organizations, and
// those that report usage.
func tenantEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"suspensions.set": {
			clusterAdmin: true,
			body:         objectBody,
			secrets:      noSecrets,
			overQuota:    true,
			write:        withBody(suspend),
		},
		"suspensions.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			overQuota:    true,
			write: func(c *call, tx *state.Tx, _ scope) (any, error) {
				org, err := lookup.OrganizationByName(tx, c.params["name"])
				if err != nil {
					return nil, err
				}

				c.summary = "resumed organization " + org.Name
				return nil, orchestrate.Resume(tx, org)
			},
		},
		"administrators.appoint": {
			clusterAdmin: true,
			body:         smallBody,
			secrets:      noSecrets,
			overQuota:    true,
			write:        withBody(appointAdministrator),
		},
		"usage.list": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: reportUsage(func(c *call, r state.Reader, _ scope, p usage.Period) ([]model.Usage, error) {
				return usage.All(r, c.query.Get("organization"), p)
			}),
		},
		"organizations.usage.list": reading(model.PermAdmin, noSecrets,
			reportUsage(func(_ *call, r state.Reader, at scope, p usage.Period) ([]model.Usage, error) {
				return usage.OfOrganization(r, at.org.ID, p), nil
			})),
	}
}

func suspend(c *call, tx *state.Tx, _ scope, doc model.Suspension) (any, error) {
	o, err := lookup.OrganizationByName(tx, c.params["name"])
	if err != nil {
		return nil, err
	}

	c.summary = "suspended organization " + o.Name + ": " + doc.Reason
	return orchestrate.Suspend(tx, o, doc.Reason)
}

// appointAdministrator gives an organization without administrators a new one. It is audited in the organization's log
// as well as the cluster's, because it lets someone in whom the organization has not chosen.
func appointAdministrator(c *call, tx *state.Tx, _ scope, doc spec.Appointment) (any, error) {
	org, err := lookup.OrganizationByName(tx, c.params["name"])
	if err != nil {
		return nil, err
	}

	user, err := account.UserByName(tx, doc.Username)
	if err != nil {
		return nil, err
	}

	if err := access.AppointAdministrator(tx, org, user); err != nil {
		return nil, err
	}

	c.summary = "appointed " + user.Username + " as administrator of organization " + org.Name
	return done{true}, notify.Audit(tx, org.ID, c.record(scope{}, "organizations/"+org.Name+"/groups/admin"))
}

// checkNotSuspended returns Forbidden with the reason if an organization is suspended, unless one of its administrators
// is exporting it. Call it only for callers who may see the organization.
func checkNotSuspended(c *call, at scope) error {
	o := at.org
	if o.Suspended == nil {
		return nil
	}

	// API keys stay locked out, because a leaked key may be the reason for the suspension.
	if c.endpoint.exports && c.caller.user != nil && at.grants.At("", "").Has(model.PermAdmin) {
		return nil
	}

	return suspendedError{model.Errorf(model.Forbidden, "organization %q is suspended: %s", o.Name, o.Suspended.Reason)}
}

// errSuspended returns the error for callers who are not members of a suspended organization, and so may not learn the
// reason.
func errSuspended() error {
	return suspendedError{model.Errorf(model.Forbidden, "the organization is suspended: try again once it is resumed")}
}

// suspendedError is the refusal of a request to a suspended organization.
type suspendedError struct{ error }

func (e suspendedError) Unwrap() error { return e.error }

func isSuspended(err error) bool { return errors.As(err, new(suspendedError)) }

// suspensions returns the suspended organizations in which the caller is a member.
func (c caller) suspensions(r state.Reader) (all []model.SuspendedOrganization) {
	for _, o := range c.organizations(r) {
		if o.Suspended == nil {
			continue
		}

		if permissions := c.grantsOf(r, o.ID).At("", ""); permissions.Has(model.PermVisit) {
			all = append(all, model.SuspendedOrganization{
				Organization: o.Name,
				MayExport:    permissions.Has(model.PermAdmin),
				Suspension:   *o.Suspended,
			})
		}
	}

	return all
}

// reportUsage returns a handler that responds with the daily usage that find returns for the query's period, as JSON or
// CSV.
func reportUsage(find func(c *call, r state.Reader, at scope, p usage.Period) ([]model.Usage, error)) readFunc {
	return func(c *call, r state.Reader, at scope) (any, error) {
		p, err := parsePeriod(c, r.Now())
		if err != nil {
			return nil, err
		}

		days, err := find(c, r, at, p)
		if err != nil {
			return nil, err
		}

		if strings.Contains(c.req.Header.Get("Accept"), spec.MediaCSV) {
			return usageCSV(days)
		}

		return list(days), nil
	}
}

// parsePeriod parses the query parameters from and to, which are the first and last day of a usage period. By default
// it ends today (UTC) and has defaultUsageDays days. It returns Invalid for a period that is reversed or longer than
// usage is kept.
func parsePeriod(c *call, now time.Time) (p usage.Period, err error) {
	parseDay := func(name string, fallback time.Time) (time.Time, error) {
		if !c.query.Has(name) {
			return fallback, nil
		}

		t, err := time.Parse(time.DateOnly, c.query.Get(name))
		if err != nil {
			return t, model.Errorf(model.Invalid, "%s: specify a day like 2026-01-31, not %.40q", name, c.query.Get(name))
		}

		return t, nil
	}

	if p.To, err = parseDay("to", now.UTC().Truncate(usage.Day)); err != nil {
		return p, err
	}

	p.From, err = parseDay("from", p.To.AddDate(0, 0, 1-defaultUsageDays))
	switch {
	case err != nil:
	case p.From.After(p.To):
		err = model.Errorf(model.Invalid, "from: specify a day that is not after %s", p.To.Format(time.DateOnly))
	case p.To.Sub(p.From) >= usage.RetentionDays*usage.Day:
		err = model.Errorf(model.Invalid, "from, to: specify a period of at most %d days", usage.RetentionDays)
	}

	return p, err
}

// formulaStart matches text that a spreadsheet would run as a formula. In many locales a spreadsheet also starts a new
// cell at a semicolon.
var formulaStart = regexp.MustCompile(`(^|;)([ "]*[=+@-])`)

// usageCSV returns usage as CSV, with the names of its JSON fields as the heading.
func usageCSV(days []model.Usage) (reply, error) {
	rows := [][]string{{"day", "organization", "uuid", "deleted", "hostHours", "peakHosts", "changes", "bytes"}}
	for _, d := range days {
		rows = append(rows, []string{
			d.Day, formulaStart.ReplaceAllString(d.Organization, "$1'$2"), d.UUID, strconv.FormatBool(d.Deleted),
			strconv.Itoa(d.HostHours), strconv.Itoa(d.PeakHosts), strconv.Itoa(d.Changes), strconv.FormatInt(d.Bytes, 10),
		})
	}

	var b bytes.Buffer
	err := csv.NewWriter(&b).WriteAll(rows)
	return reply{status: http.StatusOK, kind: spec.MediaCSV + "; charset=utf-8", body: b.Bytes()}, err
}

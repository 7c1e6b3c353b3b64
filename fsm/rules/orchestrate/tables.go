package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// storage is how the rows of a table are stored.
type storage int

const (
	inClear storage = iota
	sealed          // encrypted with the organization's data key
	hashed          // in clear, since only digests of secrets are stored, but masked by the tools that inspect a data directory
)

// Tables returns all tables. Rows of organizations produce events and audit records. Settings and applications are
// sealed as a whole, since a parameter may become secret later.
func Tables() []state.TableDef {
	return state.WithPaths(append(tables(), fleetTables()...), lookup.URLPath)
}

func tables() []state.TableDef {
	return []state.TableDef{
		objects[model.ApplicationKeyRow](inClear), applications(),
		objects[model.RpmModuleRow](inClear), objects[model.GitRow](sealed),
		objects[model.DistributionRow](sealed), objects[model.PlatformRow](sealed),
		objects[model.EnvironmentRow](inClear), objects[model.HostRow](inClear),
		objects[model.HostgroupRow](inClear), objects[model.OrchestrationRow](sealed),
		objects[model.JobRow](sealed), objects[model.WebhookRow](sealed),
		objects[model.NotificationRow](sealed), objects[model.PipelineRow](inClear),

		ofOrganization(sealed, state.AuditContent, func(o *model.OrganizationRow) string { return o.ID }),
		ofOrganization(inClear, state.AuditContent, func(c *model.ContextRow) string { return c.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(c *model.PlatformContextRow) string { return c.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(c *model.DistributionContextRow) string { return c.OrgID }),
		ofOrganization(sealed, state.AuditContent, func(s *model.SettingRow) string { return s.Owner.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(g *model.GroupRow) string { return g.Owner.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(i *model.InvitationRow) string { return i.Owner.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(i *model.InstanceRow) string { return i.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(t *model.EnrollToken) string { return t.OrgID }),
		ofOrganization(inClear, state.AuditContent, func(d *model.DiscoveryRow) string { return d.OrgID }),
		quotas(),
		complianceErrors(), notApplied(), waivers(), questions(),
		ofOrganization(inClear, state.AuditName, func(a *model.Agent) string { return a.OrgID }),
		ofOrganization(sealed, state.AuditNothing, func(w *model.MachineWork) string { return w.OrgID }),

		// The inventory produces no events: one run changes the documents of thousands of hosts.
		internal(sealed, state.TableOptions[model.DocumentRow]{
			Sealed: func(_ state.Reader, d *model.DocumentRow) string { return d.OrgID },
		}),
		internal(sealed, onDisk(state.TableOptions[model.DocumentHistory]{
			Sealed: func(_ state.Reader, h *model.DocumentHistory) string { return h.OrgID },
		})),
		internal(sealed, state.TableOptions[model.FactsRow]{
			Sealed: func(_ state.Reader, f *model.FactsRow) string { return f.OrgID },
		}),
		internal(sealed, onDisk(state.TableOptions[model.DocumentVersionRow]{
			Sealed: func(_ state.Reader, v *model.DocumentVersionRow) string { return v.OrgID },
		})),
		internal(sealed, state.TableOptions[model.HypervisorRow]{
			Sealed: func(_ state.Reader, h *model.HypervisorRow) string { return h.OrgID },
		}),
		internal(sealed, onDisk(state.TableOptions[model.RunAnswers]{
			Sealed: func(_ state.Reader, a *model.RunAnswers) string { return a.OrgID },
		})),
		define(sealed, state.TableOptions[model.RunRow]{
			OnDisk: true,
			Open:   []string{model.OpenRuns},
			Audit:  state.AuditContent,
			Masked: []string{"selector", "hosts", "answered", "failed"},
			Sealed: func(_ state.Reader, r *model.RunRow) string { return r.OrgID },
		}),
		define(inClear, state.TableOptions[model.DesignRow]{Audit: state.AuditContent}),

		// Logins produce no events.
		define(inClear, state.TableOptions[model.UserRow]{Event: userEvent, Audit: state.AuditContent}),
		define(hashed, state.TableOptions[model.SessionRow]{}),
		define(sealed, state.TableOptions[model.TOTPRow]{}),
		define(inClear, state.TableOptions[model.IdentityRow]{}),
		define(hashed, state.TableOptions[model.FileLinkRow]{}),

		// Internal tables.
		internal(sealed, onDisk(state.TableOptions[model.Change]{
			Event:  changeEvent,
			Sealed: func(_ state.Reader, c *model.Change) string { return c.OrgID },
		}, model.OpenChanges)),
		internal(inClear, state.TableOptions[model.Presence]{Event: presenceEvent}),
		internal(sealed, state.TableOptions[model.OrgKey]{
			Sealed: func(_ state.Reader, k *model.OrgKey) string { return k.OrgID },
		}),
		internal(sealed, state.TableOptions[model.DeferredPlan]{
			Sealed: func(_ state.Reader, p *model.DeferredPlan) string { return p.OrgID },
		}),
		internal(sealed, onDisk(state.TableOptions[model.RolloutRow]{
			Event:  rolloutEvent,
			Sealed: func(_ state.Reader, r *model.RolloutRow) string { return r.OrgID },
		}, model.ActiveRollouts)),
		internal(sealed, onDisk(state.TableOptions[model.RolloutHostRow]{
			Sealed: func(_ state.Reader, h *model.RolloutHostRow) string { return h.OrgID },
		}, model.OpenRolloutHostsOf(""))),
		internal(sealed, onDisk(state.TableOptions[model.ExecutionRow]{
			Sealed: func(_ state.Reader, e *model.ExecutionRow) string { return e.OrgID },
		}, model.OpenExecutions)),
		internal(sealed, onDisk(state.TableOptions[model.PipelineRunRow]{
			Sealed: func(_ state.Reader, p *model.PipelineRunRow) string { return p.OrgID },
		}, model.ActiveRollouts)),
		internal(sealed, state.TableOptions[model.AppliedRow]{
			Sealed: func(_ state.Reader, a *model.AppliedRow) string { return a.OrgID },
		}),
		internal(sealed, onDisk(state.TableOptions[model.MachineTimeline]{
			Sealed: func(_ state.Reader, t *model.MachineTimeline) string { return t.OrgID },
		})),
		internal(sealed, onDisk(state.TableOptions[model.HostSessionRow]{
			Sealed: func(_ state.Reader, s *model.HostSessionRow) string { return s.OrgID },
		}, model.UnclosedHostSessions, model.OpenSessionsOfHost(""))),
		internal(sealed, state.TableOptions[model.LoginKeys]{}),
		ofOrganization(sealed, state.AuditNothing, func(r *model.StoredRequestRow) string { return r.OrgID }),
		internal(inClear, state.TableOptions[model.GateUseRow]{}),
		internal(hashed, state.TableOptions[model.RegistrationRow]{}),
		internal(inClear, state.TableOptions[model.LastUseRow]{}),
		internal(inClear, state.TableOptions[model.AgentSync]{}),
		internal(inClear, state.TableOptions[model.AlertMark]{}),
		internal(inClear, state.TableOptions[model.UnlistedDrift]{}),
		internal(inClear, state.TableOptions[model.ChangeCounter]{}),
		internal(inClear, onDisk(state.TableOptions[model.Order]{}, model.OpenOrders)),
		internal(inClear, onDisk(state.TableOptions[model.RequestRow]{})),
		internal(inClear, state.TableOptions[model.RequestMark]{}),
		internal(inClear, state.TableOptions[model.DeferredCounter]{}),
		internal(inClear, state.TableOptions[model.SiteRow]{}),
		internal(inClear, state.TableOptions[model.BackupRow]{}),
		internal(inClear, state.TableOptions[model.DeferredProgress]{}),
		internal(inClear, state.TableOptions[model.Delivery]{}),
		internal(inClear, state.TableOptions[model.WebhookHealth]{}),
		internal(sealed, state.TableOptions[model.MailRow]{}),
		internal(inClear, state.TableOptions[model.EventMark]{}),
		internal(inClear, onDisk(state.TableOptions[model.UsageRow]{Unmetered: true}, model.LatestUsage)),
		internal(inClear, state.TableOptions[model.BusRow]{Event: busEvent}),
	}
}

// row is a type whose pointer is a state.Row.
type row[T any] interface {
	*T
	state.Row
}

// namedRow is the row of a named object.
type namedRow[T any] interface {
	row[T]
	Base() *model.Object
}

// objects defines the table of an object type. Audit records mask the secrets of the type.
func objects[T any, P namedRow[T]](how storage) state.TableDef {
	return state.Define[T, P](objectOptions[T, P](how))
}

func objectOptions[T any, P namedRow[T]](how storage) state.TableOptions[T] {
	t, _ := model.TypeNamed(P(nil).Table())
	o := organizationOptions[T, P](how, state.AuditContent, func(r *T) string { return P(r).Base().OrgID })
	check := o.Validate
	o.Validate = func(r *T) error {
		if err := check(r); err != nil {
			return err
		}

		return model.CheckName(t.Title, P(r).Base().Name)
	}

	for _, field := range t.Secrets {
		o.Masked = append(o.Masked, "document."+field)
	}

	return o
}

// ofOrganization defines a table whose rows belong to organizations. A row without one is refused, since it would
// bypass the separation of tenants.
func ofOrganization[T any, P row[T]](how storage, audit state.Audit, org func(*T) string) state.TableDef {
	return state.Define[T, P](organizationOptions[T, P](how, audit, org))
}

func organizationOptions[T any, P row[T]](how storage, audit state.Audit, org func(*T) string) state.TableOptions[T] {
	o := state.TableOptions[T]{
		Validate: func(r *T) error {
			if org(r) == "" {
				return model.Errorf(model.Internal, "the row %q of table %s names no organization", P(r).Key(), P(r).Table())
			}

			return nil
		},
		Event:  func(_ state.Reader, r *T) (string, string, bool) { return org(r), P(r).Key(), true },
		Audit:  audit,
		Secret: how != inClear,
	}

	if how == sealed {
		o.Sealed = func(_ state.Reader, r *T) string { return org(r) }
	}

	return o
}

// quotas defines the table of quotas. Its rows do not count as stored, so a quota that is used up can be raised.
func quotas() state.TableDef {
	o := organizationOptions[model.QuotaRow](inClear, state.AuditContent,
		func(q *model.QuotaRow) string { return q.OrgID })
	o.Unmetered = true
	return state.Define(o)
}

// complianceErrors defines the table of compliance errors. Their events say what differs.
func complianceErrors() state.TableDef {
	o := organizationOptions[model.ComplianceRow](sealed, state.AuditName,
		func(c *model.ComplianceRow) string { return c.OrgID })
	o.Note = func(r state.Reader, c *model.ComplianceRow) string {
		return document.EventNote(r, c.HostID, c.Sync, c.Message)
	}
	return state.Define(o)
}

// waivers defines the table of waivers. The digests of what they cover could reveal a short secret.
func waivers() state.TableDef {
	o := organizationOptions[model.WaiverRow](sealed, state.AuditContent,
		func(w *model.WaiverRow) string { return w.OrgID })
	o.Masked = []string{"covers"}
	o.Note = func(r state.Reader, w *model.WaiverRow) string {
		return document.EventNote(r, w.HostID, model.SyncWaived, agents.OriginOf(r, &w.HostResource).ID()+": "+w.String())
	}
	return state.Define(o)
}

// questions defines the table of questions about drift. Their events have the question or its answer.
func questions() state.TableDef {
	o := organizationOptions[model.QuestionRow](inClear, state.AuditContent,
		func(q *model.QuestionRow) string { return q.OrgID })
	o.Note = func(r state.Reader, q *model.QuestionRow) string {
		return document.EventNote(r, q.HostID, "", agents.OriginOf(r, &q.HostResource).ID()+": "+q.String())
	}
	return state.Define(o)
}

// notApplied defines the table of the hosts whose description is ahead of their machine. Their events name resources.
func notApplied() state.TableDef {
	o := organizationOptions[model.NotAppliedRow](sealed, state.AuditNothing,
		func(n *model.NotAppliedRow) string { return n.OrgID })
	o.Note = func(r state.Reader, n *model.NotAppliedRow) string {
		return document.EventNote(r, n.HostID, model.SyncNotApplied, n.Message)
	}
	return state.Define(o)
}

// onDisk puts a table that grows with time on disk, except for the rows in ranges that begin with one of open.
func onDisk[T any](o state.TableOptions[T], open ...string) state.TableOptions[T] {
	o.OnDisk = true
	o.Open = open
	return o
}

// internal defines a table without audit records.
func internal[T any, P row[T]](how storage, o state.TableOptions[T]) state.TableDef {
	o.Audit = state.AuditNothing
	return define[T, P](how, o)
}

// define defines a table. How its rows are stored has no default, so that no secret is stored in clear by omission.
// Sealed rows belong to the site unless o names another domain.
func define[T any, P row[T]](how storage, o state.TableOptions[T]) state.TableDef {
	o.Secret = how != inClear
	if how != sealed {
		o.Sealed = nil
	} else if o.Sealed == nil {
		o.Sealed = func(state.Reader, *T) string { return state.DomainSite }
	}

	return state.Define[T, P](o)
}

// userEvent names no organization, since users belong to none.
func userEvent(_ state.Reader, u *model.UserRow) (org, object string, ok bool) { return "", u.ID, true }

// changeEvent finds the organization by the host. If the host is deleted in the same transaction, its own event
// suffices.
func changeEvent(r state.Reader, c *model.Change) (org, object string, ok bool) {
	h, ok := state.Get[model.HostRow](r, c.HostID)
	if !ok {
		return "", "", false
	}

	return h.OrgID, c.ID, true
}

// rolloutEvent leaves out the rollouts of plain writes, for which the events of their changes suffice.
func rolloutEvent(_ state.Reader, r *model.RolloutRow) (org, object string, ok bool) {
	return r.OrgID, r.ID, r.Active || r.InWaves() || r.Action != nil || r.Outcome != ""
}

// busEvent names no organization, since the brokers belong to none.
func busEvent(_ state.Reader, b *model.BusRow) (org, object string, ok bool) {
	return "", b.Key(), true
}

// presenceEvent finds the host of the agent.
func presenceEvent(r state.Reader, p *model.Presence) (org, object string, ok bool) {
	a, ok := state.Get[model.Agent](r, p.AgentID)
	if !ok {
		return "", "", false
	}

	return a.OrgID, a.HostID, true
}

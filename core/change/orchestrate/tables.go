package orchestrate

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// storage is how the rows of a table are stored.
type storage int

const (
	plaintext storage = iota
	// sealed rows are encrypted with the organization's data key.
	sealed
	// hashed rows contain only digests of secrets. They are stored in plaintext, but the tools that inspect a data
	// directory mask them.
	hashed
)

// Tables returns the definitions of all tables in the replicated state. Settings and applications are always encrypted
// as a whole, because a parameter may become secret later.
func Tables() []state.TableDef {
	return state.WithFinish(state.WithPaths(append(tables(), fleetTables()...), lookup.URLPath), finish)
}

// finish is the last step of every transaction that commits. It ensures that no machine receives a mask.
func finish(tx *state.Tx) error {
	if err := delivery.Deliver(tx); err != nil {
		return err
	}

	return resolve.CheckCommittable(tx)
}

// tables lists the tables other than fleetTables. Each entry says whether its rows are encrypted, whether writing them
// produces events and audit records, and whether they are kept on disk instead of in memory.
func tables() []state.TableDef {
	return []state.TableDef{
		objects[model.ApplicationKeyRow](plaintext), applications(),
		objects[model.RpmModuleRow](plaintext), objects[model.GitRow](sealed),
		objects[model.DistributionRow](sealed), objects[model.PlatformRow](sealed),
		objects[model.EnvironmentRow](plaintext), objects[model.HostRow](plaintext),
		objects[model.HostgroupRow](plaintext), objects[model.WorkflowRow](sealed),
		objects[model.WebhookRow](sealed), objects[model.NotificationRow](sealed),

		ofOrganization(sealed, state.AuditContent, func(o *model.OrganizationRow) string { return o.ID }),
		ofOrganization(plaintext, state.AuditContent, func(c *model.InstallationRow) string { return c.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(c *model.PlatformContextRow) string { return c.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(c *model.DistributionContextRow) string { return c.OrgID }),
		ofOrganization(sealed, state.AuditContent, func(s *model.SettingRow) string { return s.Owner.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(s *model.ShareRow) string { return s.With.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(g *model.GroupRow) string { return g.Owner.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(i *model.InvitationRow) string { return i.Owner.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(i *model.MachineRow) string { return i.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(t *model.EnrollToken) string { return t.OrgID }),
		ofOrganization(plaintext, state.AuditContent, func(d *model.DiscoveryRow) string { return d.OrgID }),
		quotas(),
		driftTable(), notApplied(), waivers(),
		ofOrganization(plaintext, state.AuditName, func(a *model.Agent) string { return a.OrgID }),
		ofOrganization(sealed, state.AuditNothing, func(w *model.MachineWork) string { return w.OrgID }),

		// The inventory produces no events, because one run changes the documents of thousands of hosts.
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
			Sealed: func(_ state.Reader, r *model.RunRow) string { return r.OrgID },
		}),
		define(plaintext, state.TableOptions[model.DesignRow]{Audit: state.AuditContent}),

		// Advisories are public, but only an encrypted row keeps content from being collected.
		define(sealed, state.TableOptions[model.AdvisoryRow]{}),

		// Logins produce no events.
		define(plaintext, state.TableOptions[model.UserRow]{Event: userEvent, Audit: state.AuditContent}),
		define(hashed, state.TableOptions[model.SessionRow]{}),
		define(sealed, state.TableOptions[model.TOTPRow]{}),
		define(plaintext, state.TableOptions[model.IdentityRow]{}),
		define(plaintext, state.TableOptions[model.LoginPolicyRow]{}),
		define(hashed, state.TableOptions[model.FileLinkRow]{}),

		// Internal tables.
		internal(sealed, onDisk(state.TableOptions[model.Change]{
			Event:  changeEvent,
			Sealed: func(_ state.Reader, c *model.Change) string { return c.OrgID },
		}, model.OpenChanges)),
		internal(plaintext, state.TableOptions[model.Presence]{Event: presenceEvent}),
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
		internal(sealed, onDisk(state.TableOptions[model.StagedRunRow]{
			Sealed: func(_ state.Reader, p *model.StagedRunRow) string { return p.OrgID },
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
		internal(plaintext, state.TableOptions[model.GateUseRow]{}),
		internal(hashed, state.TableOptions[model.RegistrationRow]{}),
		internal(hashed, state.TableOptions[model.PasswordResetRow]{}),
		internal(plaintext, state.TableOptions[model.UnsolicitedMailRow]{}),
		internal(plaintext, state.TableOptions[model.LastUseRow]{}),
		internal(plaintext, state.TableOptions[model.AgentSync]{}),
		internal(plaintext, state.TableOptions[model.AlertMark]{}),
		internal(plaintext, state.TableOptions[model.UnlistedDrift]{}),
		internal(sealed, state.TableOptions[model.ChangeCounter]{
			Sealed: func(_ state.Reader, c *model.ChangeCounter) string { return c.OrgID },
		}),
		internal(plaintext, onDisk(state.TableOptions[model.Order]{}, model.OpenOrders)),
		internal(plaintext, onDisk(state.TableOptions[model.RequestRow]{})),
		internal(plaintext, state.TableOptions[model.RequestMark]{}),
		internal(plaintext, state.TableOptions[model.DeferredCounter]{}),
		internal(plaintext, state.TableOptions[model.SiteRow]{}),
		internal(sealed, onDisk(state.TableOptions[model.FormerSecretRow]{
			Sealed: func(_ state.Reader, f *model.FormerSecretRow) string { return f.Setting.Owner.OrgID },
		})),
		internal(sealed, state.TableOptions[model.SiteProblemRow]{
			Sealed: func(_ state.Reader, p *model.SiteProblemRow) string { return p.OrgID },
		}),
		internal(plaintext, state.TableOptions[model.BackupRow]{}),
		internal(sealed, state.TableOptions[model.AuditExportRow]{}),
		internal(plaintext, state.TableOptions[model.AuditCursorRow]{}),
		internal(plaintext, state.TableOptions[model.FormerAccessRow]{}),
		internal(plaintext, state.TableOptions[model.DeferredProgress]{}),
		internal(plaintext, state.TableOptions[model.Delivery]{}),
		internal(plaintext, state.TableOptions[model.WebhookHealth]{}),
		internal(sealed, state.TableOptions[model.MailRow]{}),
		internal(plaintext, state.TableOptions[model.EventMark]{}),
		internal(plaintext, onDisk(state.TableOptions[model.UsageRow]{Unmetered: true}, model.LatestUsage)),
		internal(plaintext, state.TableOptions[model.BusRow]{Event: busEvent}),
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

		return model.InField("name", model.CheckName(t.Title, P(r).Base().Name))
	}

	return o
}

// ofOrganization defines a table whose rows belong to organizations. A row without an organization is refused, because
// it would bypass the separation of tenants.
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
		Secret: how != plaintext,
	}

	if how == sealed {
		o.Sealed = func(_ state.Reader, r *T) string { return org(r) }
	}

	return o
}

// quotas defines the table of quotas. Its rows do not count toward the byte quota, so that an exhausted quota can still
// be raised.
func quotas() state.TableDef {
	o := organizationOptions[model.QuotaRow](plaintext, state.AuditContent,
		func(q *model.QuotaRow) string { return q.OrgID })
	o.Unmetered = true
	return state.Define(o)
}

// driftTable defines the table of drift records. Their events say what differs.
func driftTable() state.TableDef {
	o := organizationOptions[model.DriftRow](sealed, state.AuditName,
		func(c *model.DriftRow) string { return c.OrgID })
	o.Note = func(r state.Reader, c *model.DriftRow) string {
		return document.EventNote(r, c.HostID, c.Sync, c.Message)
	}
	return state.Define(o)
}

// waivers defines the table of waivers, which accept the drift of a resource for a time. Audit records mask the digests
// of the accepted state, because those could reveal a short secret.
func waivers() state.TableDef {
	o := organizationOptions[model.WaiverRow](sealed, state.AuditContent,
		func(w *model.WaiverRow) string { return w.OrgID })
	o.Note = func(r state.Reader, w *model.WaiverRow) string {
		return document.EventNote(r, w.HostID, model.SyncWaived, agents.TitleOf(r, &w.HostResource)+": "+w.String())
	}
	return state.Define(o)
}

// notApplied defines the table of hosts whose desired state has not been sent to their machine. Its events name the
// affected resources.
func notApplied() state.TableDef {
	o := organizationOptions[model.NotAppliedRow](sealed, state.AuditNothing,
		func(n *model.NotAppliedRow) string { return n.OrgID })
	o.Note = func(r state.Reader, n *model.NotAppliedRow) string {
		return document.EventNote(r, n.HostID, model.SyncNotApplied, n.Message)
	}
	return state.Define(o)
}

// onDisk moves a table that grows over time to disk. Rows in a range whose name starts with one of the open prefixes
// stay in memory.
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

// define defines a table. The storage argument is mandatory, so that nobody stores a secret in plaintext by omission.
// Sealed rows are encrypted with the cluster-wide key, unless o.Sealed selects another.
func define[T any, P row[T]](how storage, o state.TableOptions[T]) state.TableDef {
	o.Secret = how != plaintext
	if how != sealed {
		o.Sealed = nil
	} else if o.Sealed == nil {
		o.Sealed = func(state.Reader, *T) string { return state.DomainSite }
	}

	return state.Define[T, P](o)
}

// userEvent returns the subject of a user's events. It has no organization, because users belong to none.
func userEvent(_ state.Reader, u *model.UserRow) (org, object string, ok bool) { return "", u.ID, true }

// changeEvent returns the subject of a change's events, in the organization of its host. There is no event if the same
// transaction deletes the host, because the host's own event is enough.
func changeEvent(r state.Reader, c *model.Change) (org, object string, ok bool) {
	h, ok := state.Get[model.HostRow](r, c.HostID)
	if !ok {
		return "", "", false
	}

	return h.OrgID, c.ID, true
}

// rolloutEvent suppresses events for the rollouts of plain writes, because the events of their changes are enough.
func rolloutEvent(_ state.Reader, r *model.RolloutRow) (org, object string, ok bool) {
	return r.OrgID, r.ID, r.Active || r.InWaves() || r.Action != nil || r.Outcome != ""
}

// busEvent returns the subject of a broker's events. It has no organization, because brokers belong to none.
func busEvent(_ state.Reader, b *model.BusRow) (org, object string, ok bool) {
	return "", b.Key(), true
}

// presenceEvent attributes the event of an agent that connects or disconnects to the agent's host.
func presenceEvent(r state.Reader, p *model.Presence) (org, object string, ok bool) {
	a, ok := state.Get[model.Agent](r, p.AgentID)
	if !ok {
		return "", "", false
	}

	return a.OrgID, a.HostID, true
}

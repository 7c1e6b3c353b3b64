package fleetseed

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const agedApplication = `{"packages": [{"name": "%[1]s"}], "services": [{"name": "%[1]s", "enabled": true}],
	"files": [{"name": "a", "path": "/etc/%[1]s/a"}, {"name": "b", "path": "/etc/%[1]s/b"},
		{"name": "host", "path": "/etc/%[1]s/host"}],
	"parameters": [{"name": "Port", "key": "%[1]s_port", "value": 80, "schema": {"type": "integer"}}],
	"handlers": [{"name": "restart", "on": ["%[1]s_port"],
		"do": [{"action": "update", "resource": "file://host"}, {"action": "restart", "resource": "service://%[1]s"}]}]}`

func agedApplications() []string {
	return []string{"web", "db", "cache", "queue", "mail", "logs", "backup", "monitor"}
}

// Aged is an organization whose hosts accumulate history on a simulated clock. Each host has 8 applications with 3
// files of 2 KB, facts, packages that change weekly, daily output like Facter's, 2 changes a day, and drift every 25
// days.
//
// The hosts in the environment prod get their changes the real way: from settings, with rollouts and audit records. The
// hosts in staging get copies of those changes and of earlier document versions, adapted to each host. Copying takes a
// quarter of the time.
type Aged struct {
	store   *Offline
	org     string
	envs    [2]string // ids of prod and staging
	planned int       // number of hosts in prod; they come first
	hosts   []*model.HostRow
	day     int
}

// NewAged creates an organization with the given number of hosts, which have all installed their applications. The
// first planned hosts are in prod, and the rest in staging.
func NewAged(ctx context.Context, store *Offline, name string, hosts, planned int) (*Aged, error) {
	a := &Aged{store: store, planned: planned, hosts: make([]*model.HostRow, hosts)}
	if err := store.Update(ctx, func(tx *state.Tx) error { return a.createShared(tx, name) }); err != nil {
		return nil, fmt.Errorf("create the applications: %w", err)
	}

	for i := range hosts { // one after the other, since all write the row of their token
		if err := store.Update(ctx, func(tx *state.Tx) error { return a.enroll(tx, i) }); err != nil {
			return nil, fmt.Errorf("enroll %s: %w", Name(i), err)
		}

		if err := a.work(ctx, i); err != nil {
			return nil, err
		}
	}

	return a, nil
}

// createShared creates what all hosts share: the organization with a large quota, both environments with an enrollment
// token each, and the applications. Only the file "host" of an application differs between hosts.
func (a *Aged) createShared(tx *state.Tx, name string) error {
	org, err := createOrganization(tx, name)
	if err != nil {
		return err
	}

	a.org = org.ID
	for i, name := range []string{"prod", "staging"} {
		env, err := orchestrate.CreateEnvironment(tx, a.org, model.Environment{Name: name})
		if err != nil {
			return err
		}

		a.envs[i] = env.ID
		_, err = enrollment.CreateEnrollToken(tx, env.ID, env.ID, publicKey(env.ID), 0, time.Time{}, "admin")
		if err = errors.Join(err, enrollment.SetTokenHosts(tx, a.org, env.ID, "", true)); err != nil {
			return err
		}
	}

	for i, name := range agedApplications() {
		doc, err := model.Merge(model.Application{Name: name}, fmt.Appendf(nil, agedApplication, name))
		if err != nil {
			return err
		}

		app, err := orchestrate.CreateApplication(tx, a.org, doc)
		if err != nil {
			return err
		}

		for j, file := range [][2]string{{"a"}, {"b"}, {"host", "name = ${_host.name}\nport = ${" + name + "_port?c}\n"}} {
			if err := orchestrate.PutFileContent(tx, a.org, app.ID, file[0], []byte(file[1]+templateOf(3*i+j))); err != nil {
				return err
			}
		}
	}

	return orchestrate.SetQuota(tx, a.org, []byte(`{"hosts": 100000, "bytes": 1000000000000}`))
}

// createOrganization creates an organization in the name of the user admin, if there is one.
func createOrganization(tx *state.Tx, name string) (*model.OrganizationRow, error) {
	creator := ""
	if user, err := account.UserByName(tx, "admin"); err == nil {
		creator = user.ID
	}

	return orchestrate.CreateOrganization(tx, model.Organization{Name: name}, creator, false)
}

func publicKey(seed string) ed25519.PublicKey {
	sum := sha256.Sum256([]byte(seed))
	return sum[:]
}

func agentOf(h *model.HostRow) string { return "agent-" + h.ID }

func (a *Aged) enroll(tx *state.Tx, i int) (err error) {
	env := a.envs[min(i/a.planned, 1)]
	doc := model.Host{Name: Name(i), Applications: agedApplications(), Labels: model.Labels{"tier": role(i)}}
	if a.hosts[i], err = orchestrate.CreateHost(tx, a.org, env, doc); err != nil {
		return err
	}

	h := a.hosts[i]
	if err := inventory.Put(tx, h, model.DocumentFacts, factsOf(i)); err != nil {
		return err
	}

	_, err = enrollment.Enroll(tx, enrollment.Enrollment{
		TokenID:    env,
		AgentID:    agentOf(h),
		PublicKey:  publicKey(h.ID),
		SealingKey: publicKey(env),
		Name:       h.Name,
	})

	return errors.Join(err,
		agents.RecordPresence(tx, []agents.Transition{{AgentID: agentOf(h), Up: true, Version: "1.10.0", Journal: "J"}}))
}

// work plays the agent of host i: it takes the host's orders one by one, and reports every task as successful. It is an
// error if the host has no order at all.
func (a *Aged) work(ctx context.Context, i int) error {
	h := a.hosts[i]
	for done := 0; ; done++ {
		var order *model.Order
		err := a.store.Update(ctx, func(tx *state.Tx) (err error) {
			order, _, err = agents.NextOrder(tx, h.ID, model.NewID(), 1, time.Hour)
			return err
		})
		switch {
		case err != nil:
			return err
		case order == nil && done == 0:
			return fmt.Errorf("%s has no order", h.Name)
		case order == nil:
			return nil
		}

		err = a.store.Update(ctx, func(tx *state.Tx) error {
			change, _ := agents.EditChange(tx, order.ChangeID)
			outcomes := make([]agents.StepOutcome, len(change.Tasks))
			for n, task := range change.Tasks {
				if task.Fail != "" {
					return errors.New(task.Fail)
				}

				outcomes[n] = agents.StepOutcome{
					Step:    n,
					OK:      true,
					Changed: true,
					Started: tx.Now().UnixMilli(),
					Ended:   tx.Now().UnixMilli() + 40,
				}
			}

			return agents.RecordResult(tx, agentOf(h), order.ID, outcomes)
		})
		if err != nil {
			return fmt.Errorf("finish a change of %s: %w", h.Name, err)
		}
	}
}

// Day lets a day pass.
func (a *Aged) Day(ctx context.Context) error {
	for half := range 2 {
		a.store.Now = a.store.Now.Add(12 * time.Hour)
		if err := a.changeSetting(ctx, 2*a.day+half); err != nil {
			return fmt.Errorf("day %d: %w", a.day, err)
		}
	}

	defer func() { a.day++ }()

	if err := a.eachHost(ctx, 0, a.planned, a.report); err != nil {
		return err
	}

	return a.eachHost(ctx, a.planned, len(a.hosts), a.report)
}

// eachHost calls write for the hosts from first up to end, in concurrent transactions.
func (a *Aged) eachHost(ctx context.Context, first, end int, write func(tx *state.Tx, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.GOMAXPROCS(0))
	for from := first; from < end; from += 10 {
		g.Go(func() error {
			return a.store.Update(ctx, func(tx *state.Tx) (err error) {
				for i := from; i < min(from+10, end) && err == nil; i++ {
					err = write(tx, i)
				}

				return err
			})
		})
	}

	return g.Wait()
}

// changeSetting gives each host its n-th change. It changes a setting in prod, plans the rollout, and completes the
// changes of the hosts there. It then copies the first host's change to each host in staging.
func (a *Aged) changeSetting(ctx context.Context, n int) error {
	key := agedApplications()[n%len(agedApplications())] + "_port"
	err := a.store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("admin")
		owner := model.Owner{Level: model.LevelEnvironment, OrgID: a.org, ID: a.envs[0]}
		if err := orchestrate.BulkSettings(tx, owner, []model.Setting{{Key: key, Value: model.ToJSON(1000 + n)}},
			true, delivery.Trigger{Handlers: true}); err != nil {
			return err
		}

		_, err := delivery.BeginRollout(tx, delivery.NewRollout(tx, a.org), model.Waves{})
		return errors.Join(err, notify.Audit(tx, a.org, model.AuditRecord{
			Actor:   "admin",
			Request: model.NewID(),
			Action:  "settings.update",
			Message: "Set " + key,
		}))
	})

	planner := delivery.NewPlanner(a.store)
	for more := true; more && err == nil; {
		_, more, err = planner.Step(ctx)
	}

	for i := 0; i < a.planned && err == nil; i++ {
		err = a.work(ctx, i)
	}

	if err != nil {
		return err
	}

	view := a.store.Store.View()
	counter, _ := state.Get[model.ChangeCounter](view, a.hosts[0].ID)
	change, _ := state.Find[model.Change](view, model.ChangeNumbered(a.hosts[0].ID, counter.Next-1))
	order, _ := state.Get[model.Order](view, change.Order)
	catalog, _ := state.Content(view, a.org, change.Catalogs[0].Digest)
	original := original{
		change:  change,
		order:   order,
		catalog: catalog,
		host:    Name(0),
		file:    lookup.WithTasks(view, change).Tasks[0].Content,
	}

	original.text, _ = state.Content(view, a.org, original.file)
	if !bytes.Contains(original.text, []byte(original.host)) {
		return fmt.Errorf("the first task of %q writes no file with the name of its host", change.Description)
	}

	return a.eachHost(ctx, a.planned, len(a.hosts), func(tx *state.Tx, i int) error {
		return original.copyTo(tx, a.hosts[i])
	})
}

// original is a completed change that serves as the model for copies, with the contents that it refers to.
type original struct {
	change        *model.Change
	order         *model.Order
	catalog, text []byte
	host, file    string // the name of its host, and the digest of text
}

func (o original) copyTo(tx *state.Tx, h *model.HostRow) error {
	file, err := state.PutContent(tx, h.OrgID, bytes.ReplaceAll(o.text, []byte(o.host), []byte(h.Name)))
	if err != nil {
		return err
	}

	change := *o.change
	order := *o.order
	change.Catalogs = slices.Clone(change.Catalogs)
	change.Catalogs[0].Digest, err = state.PutList(tx, h.OrgID, bytes.ReplaceAll(o.catalog, []byte(o.file), []byte(file)))
	counter, _ := state.Edit[model.ChangeCounter](tx, h.ID)
	change.ID = model.NewID()
	change.HostID = h.ID
	change.OrderNum = counter.Next
	change.Order = model.NewID()
	order.ID = change.Order
	order.HostID = h.ID
	order.AgentID = agentOf(h)
	order.ChangeID = change.ID
	counter.Next++
	return errors.Join(err, state.Put(tx, &change), state.Put(tx, &order), state.Put(tx, counter))
}

// report stores what the agent of host i reports in one day: Facter's output, the package list once a week, and drift
// every 25 days, which is resolved the next day. After the first day, a host in staging copies the document history of
// a host in prod.
func (a *Aged) report(tx *state.Tx, i int) error {
	h := a.hosts[i]
	put := func(command string, valueOf func(host, version int) []byte, version int) error {
		if i < a.planned || version == 0 {
			return inventory.Put(tx, h, command, valueOf(i, version))
		}

		return copyVersion(tx, a.hosts[i%a.planned], h, command)
	}

	err := put("facter", facterOf, a.day)
	if a.day%7 == 0 {
		err = errors.Join(err, put(model.DocumentPackages, packagesOf, a.day/7))
	}

	if since := (a.day + i) % 25; since < 2 {
		drift := agents.Observation{
			Origin:    model.Origin{Application: "web", Type: model.TypeFiles, Name: "a"},
			Type:      model.TypeFiles,
			Resource:  "/etc/web/a",
			Sequence:  uint64(a.day + 1),
			Compliant: since == 1,
			At:        tx.Now(),
			Expected:  json.RawMessage(`{"mode":"0644"}`),
			Observed:  json.RawMessage(`{"mode":"0600"}`),
		}

		err = errors.Join(err,
			agents.RecordAlert(tx, agentOf(h), drift, agents.DriftLimits{Errors: 1000, Bytes: 1 << 20}))
	}

	return err
}

// copyVersion copies the most recently replaced version of a document from the history of one host to the history of
// another. The other host keeps its current value.
func copyVersion(tx *state.Tx, from, to *model.HostRow, command string) error {
	source, _ := inventory.Get(tx.Before(), from.ID, command)
	own, _ := inventory.Get(tx, to.ID, command)
	head, _ := state.Get[model.DocumentHistory](tx.Before(), source.History)
	last, _ := state.Get[model.DocumentVersionRow](tx.Before(), model.DocumentVersionKey(head.ID, head.Latest-1))
	d := &model.DocumentRow{
		OrgID:   to.OrgID,
		HostID:  to.ID,
		Command: command,
		Latest:  own.Latest,
		Checked: source.Checked,
		History: cmp.Or(own.History, model.NewID()),
	}

	d.Latest.Version = source.Latest.Version
	d.Latest.Execution = source.Latest.Execution
	history := *head
	version := *last
	history.ID = d.History
	history.Document = d.Key()
	version.History = d.History
	return errors.Join(state.Put(tx, d), state.Put(tx, &history), state.Put(tx, &version))
}

// Organizations creates count organizations that belong to the user admin, and fills each with five hosts by calling
// Seed.
func Organizations(ctx context.Context, store state.Updater, count int) error {
	for i := range count {
		name := fmt.Sprintf("customer-%04d", i)
		err := store.Update(ctx, func(tx *state.Tx) error {
			_, err := createOrganization(tx, name)
			return err
		})
		if err != nil {
			return fmt.Errorf("create %s: %w", name, err)
		}

		if err := Seed(ctx, store, name, 5); err != nil {
			return fmt.Errorf("create %s: %w", name, err)
		}
	}

	return nil
}

// Package fleetseed fills an organization with many hosts for benchmarks and tests. It writes their rows directly,
// because enrolling thousands of agents would take minutes.
package fleetseed

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	hostsPerCommit  = 20
	packagesPerHost = 400
)

const application = `{"services": [{"name": "nginx", "enabled": true}],
	"files": [{"name": "site.conf", "path": "/etc/site.conf", "mode": "644"}],
	"parameters": [{"name": "Port", "key": "port", "value": 80, "schema": {"type": "integer"}}],
	"handlers": [{"name": "restart", "on": ["port"], "do": [{"action": "restart", "resource": "service://nginx"}]}]}`

// Name returns the name of a host by its number, such as web-00042.fra.
func Name(i int) string {
	return fmt.Sprintf("%s-%05d.%s", role(i), i, []string{"fra", "ams", "lon"}[i%3])
}

// Environment returns the environment of a host: prod for four in five, else staging.
func Environment(i int) string {
	if i%5 == 4 {
		return "staging"
	}

	return "prod"
}

func role(i int) string { return []string{"web", "web", "db", "cache"}[i%4] }

// Seed adds hosts to an existing organization, along with the environments prod and staging and the applications web,
// db and cache. Each host has the application that its name starts with, the label tier, a completed change, facts,
// packages and an agent. Out of 100 hosts, 2 have failed, 5 have drifted and 2 are offline. No agents actually run, so
// a leader soon marks all hosts as offline.
func Seed(ctx context.Context, store state.Updater, organization string, hosts int) error {
	s := &seeder{ids: map[string]string{}}
	for patch := range min(hosts, 20) {
		packages := map[string]string{"openssl": fmt.Sprintf("3.0.%d-1", patch)}
		for n := range packagesPerHost - 1 {
			packages["lib"+strconv.Itoa(n)] = "1.0-1"
		}

		s.packages = append(s.packages, model.ToJSON(packages))
	}

	err := store.Update(ctx, func(tx *state.Tx) error { return s.createShared(tx, organization) })
	for first := 0; first < hosts && err == nil; first += hostsPerCommit {
		end := min(first+hostsPerCommit, hosts)
		err = store.Update(ctx, func(tx *state.Tx) error { return s.createHosts(tx, first, end) })
	}

	return err
}

type seeder struct {
	orgID    string
	ids      map[string]string // of environments and applications, by name
	packages [][]byte          // documents that hosts take turns to have
	digests  []string          // of these
}

// createShared creates what all hosts share: the package lists, the environments and the applications. It records their
// digests and ids in s.
func (s *seeder) createShared(tx *state.Tx, organization string) error {
	org, err := lookup.OrganizationByName(tx, organization)
	if err != nil {
		return err
	}

	s.orgID = org.ID
	s.digests = make([]string, len(s.packages))
	for i, content := range s.packages {
		if s.digests[i], err = state.PutContent(tx, org.ID, content); err != nil {
			return err
		}
	}

	for _, name := range []string{"prod", "staging"} {
		env, err := orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: name})
		if err != nil {
			return err
		}

		s.ids[name] = env.ID
	}

	for _, name := range []string{"web", "db", "cache"} {
		doc, err := model.Merge(model.Application{Name: name}, []byte(application))
		if err != nil {
			return err
		}

		app, err := orchestrate.CreateApplication(tx, org.ID, doc)
		if err != nil {
			return err
		}

		s.ids[name] = app.ID
	}

	return nil
}

// createHosts creates the hosts with the numbers from first up to, but not including, end.
func (s *seeder) createHosts(tx *state.Tx, first, end int) error {
	var hosts []*model.HostRow
	for i := first; i < end; i++ {
		h := &model.HostRow{
			Object: model.NewObject(s.orgID, s.ids[Environment(i)], Name(i)),
			Labels: model.Labels{"tier": role(i)},
		}

		appID := s.ids[role(i)]
		installed := &model.InstallationRow{
			ID:      model.InstallationID(h.ID, appID),
			OrgID:   s.orgID,
			HostID:  h.ID,
			AppID:   appID,
			Version: 1,
		}

		if err := errors.Join(state.Put(tx, h), state.Put(tx, installed)); err != nil {
			return fmt.Errorf("create host %s: %w", h.Name, err)
		}

		hosts = append(hosts, h)
	}

	// Deliver the installations while the hosts have no machines, so that no changes are queued for them.
	if err := delivery.Deliver(tx); err != nil {
		return err
	}

	for n, h := range hosts {
		if err := s.createMachine(tx, h, first+n); err != nil {
			return fmt.Errorf("create the machine of host %s: %w", h.Name, err)
		}
	}

	return nil
}

// createMachine writes the rows that host i would have after enrolling and installing its application. The remainder of
// i decides whether the host has failed, has drifted or is offline.
func (s *seeder) createMachine(tx *state.Tx, h *model.HostRow, i int) error {
	agent := &model.Agent{
		ID:        model.NewID(),
		OrgID:     s.orgID,
		EnvID:     h.EnvID(),
		HostID:    h.ID,
		PublicKey: make([]byte, ed25519.PublicKeySize),
		Enrolled:  tx.Now(),
	}

	variant := i % len(s.packages)
	packages := model.DocumentVersion{
		Execution: model.Execution{At: tx.Now()},
		Version:   1,
		Format:    "json",
		Digest:    s.digests[variant],
		Size:      len(s.packages[variant]),
	}

	err := errors.Join(
		state.Put(tx, &model.MachineRow{
			ID:      model.NewID(),
			OrgID:   s.orgID,
			HostID:  h.ID,
			Version: 1,
			State:   model.MachineRunning,
			Created: tx.Now(),
		}),
		state.Put(tx, agent),
		state.Put(tx, &model.Presence{AgentID: agent.ID, Up: i%50 != 3, Since: tx.Now(), Version: "1.10.0"}),
		state.Put(tx, &model.DocumentRow{
			OrgID:   s.orgID,
			HostID:  h.ID,
			Command: model.DocumentPackages,
			Latest:  packages,
			Checked: packages.Execution,
		}),
		inventory.Put(tx, h, model.DocumentFacts, factsOf(i)),
		putChange(tx, h, i%50 == 2),
	)
	if err != nil || i%20 != 1 {
		return err
	}

	file := model.Origin{Application: role(i), Type: model.TypeFiles, Name: "site.conf"}
	return agents.PutDrift(tx, h.ID, file, json.RawMessage(`{"mode":"0644"}`), json.RawMessage(`{"mode":"0600"}`))
}

// putChange adds a completed change with a single task to a host's history.
func putChange(tx *state.Tx, h *model.HostRow, failed bool) error {
	tasks := []model.Task{{
		Description: "Apply service nginx",
		Type:        model.TypeServices,
		Resource:    "nginx",
		Verb:        "apply",
	}}

	digest, err := state.PutContent(tx, h.OrgID, model.ToJSON(tasks))
	tasks[0].Outcome = model.OutcomeOK
	if failed {
		tasks[0].Outcome = model.OutcomeError
		tasks[0].Error = "exit status 1"
	}

	change := &model.Change{
		ID:          model.NewID(),
		OrgID:       h.OrgID,
		HostID:      h.ID,
		Description: "Install application",
		Created:     tx.Now(),
		Done:        true,
		Catalogs:    []model.Catalog{{Digest: digest, Tasks: 1}},
		Tasks:       tasks,
	}

	change.StoreResults()
	counter := &model.ChangeCounter{OrgID: h.OrgID, HostID: h.ID, Next: 1}
	return errors.Join(err, state.Put(tx, change), state.Put(tx, counter))
}

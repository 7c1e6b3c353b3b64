package api

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// planIDBytes is the length of the hash in a plan id before it is encoded in hexadecimal.
const planIDBytes = 16

// unplannedParams returns the query parameters that do not affect what a request does, and so may differ between the
// request and its dry run.
func unplannedParams() []string {
	return []string{"dry_run", spec.ParamPlan, "wait", "obfuscate", "at", "emergency", spec.ParamNoHostFiles}
}

// triedPlan is the part of a dry run's result that a later request can be bound to.
type triedPlan struct {
	ID    string
	Hosts orchestrate.Digests
}

// validatePlanParameter returns Invalid if the query parameter plan cannot bind the request. Ignoring it would make a
// change that nobody has reviewed.
func validatePlanParameter(c *call) error {
	given := c.query[spec.ParamPlan]
	if len(given) == 0 || !c.route.Built() || !c.endpoint.changes(c.req.Method) {
		return nil
	}

	if !c.endpoint.isWrite() {
		return model.Errorf(model.Invalid, "plan: this request has no plan: leave the parameter out; nothing was done")
	}

	hash, _, _ := strings.Cut(given[0], "-")
	if id, err := hex.DecodeString(hash); err != nil || len(id) != planIDBytes || len(given) > 1 {
		return model.Errorf(model.Invalid,
			"plan: %.100q is not the id of a plan: specify the whole id that a dry run has returned, once; nothing was done",
			given[0])
	}

	return nil
}

// checkPlan verifies that a request still does what its reviewed dry run showed, and returns the digests of its hosts.
// It returns Conflict if the plan's id differs from the query parameter plan, and nil without that parameter.
//
// The dry run's reads are not tracked for conflicts. The real transaction reads the same rows, or leaves its hosts to a
// rollout, which bindRollout binds.
func checkPlan(c *call, tx *state.Tx) (orchestrate.Digests, error) {
	if !c.query.Has(spec.ParamPlan) {
		return nil, nil
	}

	now, err := tryPlan(c, tx.Before())
	if err != nil {
		return nil, err
	}

	return now.Hosts, comparePlan(c, now.ID)
}

// bindRollout makes the request's rollout compare each host with its digest from checkPlan when it reaches the host. It
// also binds the rollouts of a staged run or of triggers.
func bindRollout(c *call, tx *state.Tx, hosts orchestrate.Digests) error {
	if hosts == nil {
		return nil
	}

	if err := c.rolloutServices().BindSteps(c.req.Context(), tx); err != nil || c.rollout == nil {
		return err
	}

	return rollout.Bind(tx, c.rollout.Key(), hosts)
}

// tryPlan does a dry run of the request on a view, rendering all of its hosts. The body must already be read and
// prepared. It works on a copy of c.
func tryPlan(c *call, view *state.View) (p triedPlan, err error) {
	trial := *c
	trial.header = http.Header{}
	trial.deferChanges = false
	trial.sight = sightOfAuthor
	err = tryWrite(&trial, view, func(tx *state.Tx, at scope) (err error) {
		p, err = planOf(c.req.Context(), &trial, tx, at)
		return err
	})

	return p, err
}

// planOf computes the plan of a dry run whose transaction has run.
func planOf(ctx context.Context, c *call, tx *state.Tx, at scope) (p triedPlan, err error) {
	if p.Hosts, err = c.rolloutServices().Digests(ctx, tx, c.rollout); err != nil {
		return p, err
	}

	terms := slices.Concat(plannedRequest(c), rollout.Terms(tx))
	if c.site != "" {
		terms = append(terms, orchestrate.OverwrittenVersions(tx)...)
	}

	for _, hostID := range slices.Sorted(maps.Keys(p.Hosts)) {
		terms = append(terms, hostID, p.Hosts[hostID])
	}

	// Repairs change whenever a machine does, so the id only says up to when the plan has them.
	suffix := model.PlanTimeSuffix(cmp.Or(c.repairs.Until, c.repairs.Newest))
	for _, returning := range state.Notes[revision.Returning](tx) {
		terms = append(terms, strconv.Itoa(returning.Number))
	}

	// The id is an HMAC, because a plain hash would confirm a guess at a secret in a host's files.
	p.ID = hex.EncodeToString(keyedHash(planSecret(tx.Before(), at), append(terms, suffix)...)[:planIDBytes]) + suffix
	return p, nil
}

// keyedHash returns the HMAC of a list of strings.
func keyedHash(key []byte, texts ...string) []byte {
	mac := hmac.New(sha256.New, key)
	for _, s := range texts {
		fmt.Fprintf(mac, "%d:%s", len(s), s)
	}

	return mac.Sum(nil)
}

// dryRunPlanID returns the plan id for a dry run's response, or "" if rendering all hosts takes too long. If the query
// has the parameter plan, it returns Conflict unless the ids are equal.
func dryRunPlanID(c *call, tx *state.Tx, at scope) (string, error) {
	// The write needs this time again, besides its own.
	ctx, cancel := context.WithTimeout(c.req.Context(), c.srv.cfg.Timeout/3)
	defer cancel()

	start := time.Now()
	p, err := planOf(ctx, c, tx, at)
	if time.Since(start) > time.Second && c.req.Context().Err() == nil {
		c.setTimeout(c.srv.cfg.Timeout) // the id does not reduce the time for the rest of the plan
	}

	switch given := c.query.Has(spec.ParamPlan); {
	case errors.Is(err, context.DeadlineExceeded) && c.req.Context().Err() == nil && !given:
		return "", nil
	case err == nil && given:
		err = comparePlan(c, p.ID)

		// The author of a stored request may have planned it with masks, which can lead to other tasks.
		if err != nil && c.gates.isReview {
			_, err = checkPlan(c, tx)
		}
	}

	return p.ID, err
}

// planSecret returns the key for plan ids, which is the same on all nodes. An organization's key never changes.
func planSecret(r state.Reader, at scope) []byte {
	const purpose = "plan ids of Muster 1"
	if at.org != nil {
		if key, ok := state.Get[model.OrgKey](r, at.org.ID); ok {
			return keyedHash(key.Seed, purpose)
		}
	}

	if secrets := state.DeriveSecrets(r, []byte(purpose)); len(secrets) > 0 {
		return secrets[0]
	}

	return nil // the store encrypts nothing
}

// plannedRequest returns the parts of the request that a plan binds. They do not depend on who sends it.
func plannedRequest(c *call) []string {
	query := maps.Clone(c.query)
	for _, name := range unplannedParams() {
		query.Del(name)
	}

	return append([]string{c.req.Method, query.Encode(), state.Digest(plannedBody(c))}, c.segments...)
}

// plannedBody returns the body in a canonical form for the plan id. It drops whitespace and the fields that do not
// affect what is written, so that these may differ between a dry run and the real request. A body that is not a JSON
// object is returned unchanged.
func plannedBody(c *call) []byte {
	// Only a site's edits count, because a merge applies another commit than the one that was reviewed.
	if c.site != "" {
		return []byte(c.siteDigest)
	}

	var fields map[string]json.RawMessage
	if kind := c.endpoint.body; kind.isUpload() || kind == textBody || json.Unmarshal(c.body, &fields) != nil {
		return c.body
	}

	// For an action, the plan covers the resulting hosts and not how they were selected.
	if c.endpoint.dryRunField {
		for _, name := range []string{"dry_run", "q", "hosts", "yes"} {
			delete(fields, name)
		}
	}

	return model.ToJSON(fields)
}

// comparePlan returns a Conflict error unless the query parameter plan, which comes from a reviewed dry run, is the id
// of the request's current plan.
func comparePlan(c *call, currentID string) error {
	if strings.EqualFold(c.query.Get(spec.ParamPlan), currentID) {
		return nil
	}

	return model.Errorf(model.Conflict,
		"the plan has changed, or belongs to another request; nothing was done: plan again, and review the result")
}

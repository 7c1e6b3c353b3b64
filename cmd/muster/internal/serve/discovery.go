package serve

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/deploy"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// pendingQuestion asks the leader for the machines that wait to join an environment.
type pendingQuestion struct {
	OrgID string   `json:"orgId"`
	EnvID string   `json:"envId"`
	Codes []string `json:"codes"` // nil: all
	After string   `json:"after"` // the last code of the previous page
}

// pendingPage answers a pendingQuestion.
type pendingPage[T any] struct {
	Machines []T  `json:"machines"`
	More     bool `json:"more"`
}

// pendingPageBytes is the size at which a page ends. A message between nodes has at most 1 MiB.
const pendingPageBytes = 512 << 10

// page returns, as JSON, the next page of the machines in all that are waiting to enroll: those whose code sorts after
// q.After, up to about pendingPageBytes.
func (q pendingQuestion) page(all []enrollment.Candidate) ([]byte, error) {
	all = slices.DeleteFunc(all, func(c enrollment.Candidate) bool { return c.Code <= q.After })
	slices.SortFunc(all, func(a, b enrollment.Candidate) int { return strings.Compare(a.Code, b.Code) })
	var page pendingPage[json.RawMessage]
	size := 0
	for _, c := range all {
		page.More = size >= pendingPageBytes
		if page.More {
			break
		}

		data := model.ToJSON(c)
		page.Machines = append(page.Machines, data)
		size += len(data)
	}

	return json.Marshal(page)
}

// discoveryAPI implements api.Discovery.
type discoveryAPI struct {
	n        *cluster.Node
	tokens   enrollTokens
	installs installs
}

// Pending implements api.Discovery.
func (a discoveryAPI) Pending(
	ctx context.Context, orgID, envID string, codes []string,
) (all []enrollment.Candidate, err error) {
	for q := (pendingQuestion{OrgID: orgID, EnvID: envID, Codes: codes}); ; q.After = all[len(all)-1].Code {
		page, err := askLeader[pendingPage[enrollment.Candidate]](ctx, a.n, agentQuestion{Pending: &q})
		if err != nil {
			return nil, err
		}

		all = append(all, page.Machines...)
		if !page.More {
			return all, nil
		}
	}
}

// Token implements api.Discovery.
func (discoveryAPI) Token(name string) (string, ed25519.PublicKey) {
	t := wire.DiscoveryToken(name)
	return t.ID, t.PrivateKey().Public().(ed25519.PublicKey)
}

// Install implements api.Discovery.
func (a discoveryAPI) Install(
	req *http.Request, r state.Reader, d *model.DiscoveryRow,
) (trust, line string, warnings []string) {
	keys, ok := state.Get[model.OrgKey](r, d.OrgID)
	if !ok {
		return "", "", []string{"there is no line to paste, because the organization has no key"}
	}

	trust = wire.EnrollToken{CA: a.tokens.pin(r), Key: keys.Public.Signing, Generation: keys.Public.Generation}.Trust()
	line, warnings = a.installs.lineFor(req, deploy.Enrollment{Discover: d.Name, Trust: trust})
	return trust, line, warnings
}

// SeesAddresses implements api.Discovery.
func (a discoveryAPI) SeesAddresses() bool { return a.tokens.hubs }

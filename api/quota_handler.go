package api

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/time/rate"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// usageStep is the multiple to which the stored bytes are rounded up for callers who may not see all secrets.
const usageStep = 1 << 20

// quotaEndpoints returns the endpoints for quotas. Members can see their organization's quota and metrics, and cluster
// administrators manage the quotas of all organizations.
func quotaEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"quota.show": reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			return quotaSeenAt(r, at), nil
		}),
		"metrics.show": reading(model.PermVisit, noSecrets, organizationMetrics),
		"quotas.list": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: func(_ *call, r state.Reader, _ scope) (any, error) {
				docs := []model.QuotaUse{}
				for _, org := range lookup.Organizations(r) {
					docs = append(docs, orchestrate.DescribeQuota(r, org))
				}

				return list(docs), nil
			},
		},
		"quotas.show": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: func(c *call, r state.Reader, _ scope) (any, error) {
				org, err := lookup.OrganizationByName(r, c.params["name"])
				if err != nil {
					return nil, err
				}

				return orchestrate.DescribeQuota(r, org), nil
			},
		},
		"quotas.update": {
			clusterAdmin: true,
			body:         objectBody,
			secrets:      noSecrets,
			write: func(c *call, tx *state.Tx, _ scope) (any, error) {
				org, err := lookup.OrganizationByName(tx, c.params["name"])
				if err != nil {
					return nil, err
				}

				if err := orchestrate.SetQuota(tx, org.ID, c.body); err != nil {
					return nil, err
				}

				return orchestrate.DescribeQuota(tx, org), nil
			},
		},
		"quotas.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			write: func(c *call, tx *state.Tx, _ scope) (any, error) {
				org, err := lookup.OrganizationByName(tx, c.params["name"])
				if err != nil {
					return nil, err
				}

				return nil, c.srv.cfg.UserOrganizations.ResetQuota(tx, org)
			},
		},
	}
}

// quotaWarnings warns if the request has set a byte quota that exceeds what the node's disk can hold.
func quotaWarnings(c *call, tx *state.Tx) []string {
	if c.srv.cfg.Capacity == nil {
		return nil
	}

	var warnings []string
	for _, quota := range state.Changed[model.QuotaRow](tx) {
		if quota.New == nil {
			continue
		}

		org, err := lookup.OrganizationByID(tx, quota.New.OrgID)
		capacity, ok := c.srv.cfg.Capacity()
		if err != nil || !ok {
			continue
		}

		if warning := orchestrate.QuotaWarning(tx, []*model.OrganizationRow{org}, capacity); warning != "" {
			warnings = append(warnings, warning)
		}
	}

	return warnings
}

// quotaSeenAt returns the quota of an organization and its use, as a member may see them.
func quotaSeenAt(r state.Reader, at scope) model.QuotaUse {
	doc := orchestrate.DescribeQuota(r, at.org)

	// The total includes the secrets of every environment, and files whose length depends on them.
	if !at.grants.Everywhere().Has(model.PermSecrets) {
		doc.Used.Bytes = (doc.Used.Bytes + usageStep - 1) / usageStep * usageStep
	}

	return doc
}

// charge counts the request toward its organization's rate limits. Repeated calls count it only once. If a limit is
// reached, the error has status 429 and says when to try again.
func (c *call) charge(r state.Reader, orgID string) error {
	if c.chargedOrgID != "" {
		return nil
	}

	q := lookup.QuotaOf(r, orgID)
	name, limit, wait := c.srv.rates.take(orgID, q)
	if wait > 0 {
		e := model.Errorf(model.Unavailable,
			"the organization's quota for %s is %d, and is used up for now: try again after the time in Retry-After",
			name, limit)
		e.RetryAfter = wait
		return limitReached(name, e)
	}

	c.chargedOrgID = orgID
	return nil
}

// chargeBytes counts bytes received or sent. If they exceed the quota, the next requests wait.
func (c *call) chargeBytes(n int) {
	if c.chargedOrgID != "" && n > 0 {
		c.srv.rates.spend(c.chargedOrgID, n)
	}
}

// rates limits the requests and bytes of organizations at this node: each may use the quota of one
// second in a burst. It is safe for concurrent use.
type rates struct {
	mu sync.Mutex
	of *simplelru.LRU[string, limiters]
}

// limiters enforce the rates in an organization's quota.
type limiters struct {
	quota           model.Quota
	requests, bytes *rate.Limiter
}

func newRates() *rates {
	of, _ := simplelru.NewLRU[string, limiters](10_000, nil) // it fails only for a size below 1
	return &rates{of: of}
}

// take counts one request of an organization. If the organization has no requests left or owes bytes, take instead
// returns the name and value of that quota, and how long to wait. A changed quota starts with a full allowance.
func (l *rates) take(orgID string, q model.Quota) (name string, limit int, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	org, ok := l.of.Get(orgID)
	if !ok || org.quota != q {
		org = limiters{
			quota:    q,
			requests: rate.NewLimiter(rate.Limit(q.RequestsPerSecond), q.RequestsPerSecond),
			bytes:    rate.NewLimiter(rate.Limit(q.BytesPerSecond), q.BytesPerSecond),
		}
		l.of.Add(orgID, org)
	}

	// Reserving nothing tells how long it takes to pay for the bytes of earlier requests.
	if delay := org.bytes.ReserveN(time.Now(), 0).Delay(); delay > 0 {
		return "bytesPerSecond", q.BytesPerSecond, delay
	}

	// The smallest quota allows the next request within a second, which is also the unit of Retry-After.
	if !org.requests.Allow() {
		return "requestsPerSecond", q.RequestsPerSecond, time.Second
	}

	return "", 0, 0
}

// spend counts bytes that were already transferred, so the organization may go into debt.
func (l *rates) spend(orgID string, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	org, ok := l.of.Get(orgID)
	if !ok {
		return
	}

	// A limiter ignores a reservation that exceeds its burst, which would make the largest transfers free.
	now := time.Now()
	org.bytes.SetBurstAt(now, max(n, org.quota.BytesPerSecond))
	org.bytes.ReserveN(now, n)
	org.bytes.SetBurstAt(now, org.quota.BytesPerSecond)
}

package serve

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
)

// defineUserOrganizations registers the settings for the organizations that ordinary users create.
func (c *config) defineUserOrganizations(s *settings) {
	s.number(&c.UserOrganizations, "user-organizations", 0, 0, 100, "how many organizations each ordinary user may "+
		"create, including any that they delete later (0 to 100); those can't reach private networks or use the nodes' "+
		"own platforms")
	s.StringVar(&c.UserQuota, "user-quota", "", "`limits` that replace the default quota of the organizations that "+
		"ordinary users create, like hosts=25,mailsPerDay=0; existing organizations keep their quota")
	s.check(func() error {
		_, err := c.userOrganizations()
		return err
	})
}

// userOrganizations parses --user-organizations and --user-quota.
func (c *config) userOrganizations() (orchestrate.UserOrganizations, error) {
	policy := orchestrate.UserOrganizations{Limit: c.UserOrganizations}

	// The option has the same names as the API's document.
	var limits map[string]int
	if err := json.Unmarshal(model.ToJSON(model.DefaultUserQuota()), &limits); err != nil {
		return policy, err
	}

	for _, entry := range list(c.UserQuota) {
		name, text, _ := strings.Cut(entry, "=")
		value, err := strconv.Atoi(text)
		if _, isKnown := limits[name]; !isKnown || err != nil {
			return policy, fmt.Errorf("--user-quota %q: specify NAME=NUMBER, where NAME is one of %s",
				entry, strings.Join(slices.Sorted(maps.Keys(limits)), ", "))
		}

		limits[name] = value
	}

	if err := json.Unmarshal(model.ToJSON(limits), &policy.Quota); err != nil {
		return policy, err
	}

	if err := policy.Quota.Validate(); err != nil {
		return policy, fmt.Errorf("--user-quota: %w", err)
	}

	return policy, nil
}
